// Package wakeprobe adds a readiness probe to the pods of scale-to-zero workloads.
package wakeprobe

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Add gives a new pod of a scale-to-zero workload a TCP readiness probe, unless it has a probe already.
// Connections to a sleeping workload are held until a pod is ready. Without a probe the pod would be ready before
// it listens, and would reset them.
func Add(state *journal.State, namespace string, pod *core.Pod) {
	if !features.IsEnabled(state, features.ScaleToZero) || !ownerOptedIn(state, namespace, pod) {
		return
	}
	var targets []intstr.IntOrString
	selecting := state.Selecting(namespace, pod.Labels)
	for _, svc := range journal.DecodeAllOrSkip[*corev1.Service](selecting) { // its controller reports an unreadable Service
		markedForScaleToZero := sleep.MarkerOf(svc).Phase != ""
		if markedForScaleToZero && sleep.CanWake(svc) && sleep.Selects(svc, pod.Labels) {
			for _, port := range svc.Spec.Ports {
				targets = append(targets, port.TargetPort)
			}
		}
	}
	if container, port := probeTarget(pod.Spec.Containers, targets); container != nil {
		container.ReadinessProbe = &core.Probe{
			ProbeHandler:   core.ProbeHandler{TCPSocket: &core.TCPSocketAction{Port: port}},
			TimeoutSeconds: 1, PeriodSeconds: 5, SuccessThreshold: 1,
			FailureThreshold: math.MaxInt32, // as without a probe, a running container stays ready
		}
	}
}

// ownerOptedIn reports whether pod belongs to a Deployment or StatefulSet with [sleep.AfterAnnotation].
// A Service's sleep marker does not show this, because the Service may select other workloads too.
func ownerOptedIn(state *journal.State, namespace string, pod *core.Pod) bool {
	workload := findController(state, namespace, pod, "StatefulSet", "statefulsets.apps")
	if set := findController(state, namespace, pod, "ReplicaSet", "replicasets.apps"); set != nil {
		workload = findController(state, namespace, set, "Deployment", "deployments.apps")
	}
	return workload != nil && sleep.After(workload) > 0
}

// findController returns the controller of o if it exists and is of the given kind, or else nil.
func findController(state *journal.State, namespace string, o metav1.Object, kind, resource string) api.Object {
	ref := metav1.GetControllerOfNoCopy(o)
	if ref == nil || ref.Kind != kind {
		return nil
	}
	owner := journal.LookupOrSkip[api.Object](state, api.Key{Resource: resource, Namespace: namespace, Name: ref.Name})
	if owner == nil || owner.GetUID() != ref.UID {
		return nil
	}
	return owner
}

// probeTarget returns the container that needs a probe, or nil. It prefers the first target port
// that a container declares.
func probeTarget(containers []core.Container, targets []intstr.IntOrString) (*core.Container, intstr.IntOrString) {
	probed := func(c core.Container) bool { return c.ReadinessProbe != nil || c.StartupProbe != nil }
	for _, target := range targets {
		isTarget := func(p core.ContainerPort) bool {
			return p.Protocol == core.ProtocolTCP && (target == intstr.FromInt32(p.ContainerPort) || target == intstr.FromString(p.Name))
		}
		for i, c := range containers {
			if !slices.ContainsFunc(c.Ports, isTarget) {
				continue
			}
			if probed(c) {
				return nil, target
			}
			return &containers[i], target
		}
	}
	// No container declares a target port: probe the first numeric one, unless any container has a probe.
	i := slices.IndexFunc(targets, func(t intstr.IntOrString) bool { return t.Type == intstr.Int })
	if i < 0 || len(containers) == 0 || slices.ContainsFunc(containers, probed) {
		return nil, intstr.IntOrString{}
	}
	return &containers[0], targets[i]
}
