package reasons

import (
	"context"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/messages"
)

// A hint is a sign of a mistake that a working app can have too, such as errors in its log. Hints
// have the severity INFO, so they are computed only for a person who asks.
const (
	maxHintPods       = 3  // of one object
	maxHintContainers = 4  // of one pod
	maxHintObjects    = 50 // of one list
)

var hintResources = []string{
	"deployments.apps", "statefulsets.apps", "daemonsets.apps", "replicasets.apps", "replicationcontrollers", "cronjobs.batch", "jobs.batch", "pods",
	networkPolicies, "poddisruptionbudgets.policy",
}

// hintCandidates returns the objects of a namespace that a list examines for hints although they seem healthy.
// suspects are the objects that the list examines anyway.
func (q *inquiry) hintCandidates(namespace string, suspects []api.Key) (keys []api.Key) {
	covered := map[api.Key]bool{}
	for _, key := range suspects {
		covered[q.topOwner(key)] = true
	}
	for _, resource := range hintResources {
		if !q.viewer.CanList(resource, namespace) {
			continue
		}
		for _, record := range q.list(resource, namespace) {
			if len(keys) == maxHintObjects {
				return keys
			}
			if !covered[record.Key] && !reportedByOwner(reconcile.Object(record)) {
				keys = append(keys, record.Key)
			}
		}
	}
	return keys
}

// addHints adds the hints about an object and its pods to its finished reason.
func (q *inquiry) addHints(ctx context.Context, r *messages.Reason, o api.Object) {
	if o == nil || o.GetDeletionTimestamp() != nil || r.State == stateUnknown || !q.viewer.CanList("pods", o.GetNamespace()) {
		return
	}
	pods := slices.DeleteFunc(q.podsBehind(o), func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil })
	slices.SortStableFunc(pods, func(a, b *corev1.Pod) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) }) // newest first
	hints := append(q.selectorHints(o, pods), scheduleHints(o)...)
	switch o.(type) {
	case *batchv1.CronJob, *batchv1.Job:
		pods = pods[:min(len(pods), 1)] // earlier runs are over
	case *corev1.Service, *networkingv1.Ingress:
		if q.forList { // the list has their workloads
			pods = nil
		}
	}
	for _, p := range pods[:min(len(pods), maxHintPods)] {
		// Search the logs of a failing object only outside a list, and only if r quotes no output yet.
		withLogs := !needsAttention(r) || !q.forList && !hasOutput(r)
		if found := q.podHints(ctx, p, withLogs); len(found) > 0 {
			hints = append(hints, found...)
			break
		}
	}
	addProblem(r, "Notice", "it may need attention", hints...) // does nothing without hints
	rollUpCauses(r)
}

func (q *inquiry) podHints(ctx context.Context, p *corev1.Pod, withLogs bool) (hints []*messages.Reason) {
	for i := range min(len(p.Spec.Containers), maxHintContainers) {
		c := &p.Spec.Containers[i]
		found := []*messages.Reason{unexpandedVariable(c), q.trailingNewline(p, c), q.renewedCertificate(ctx, p, c)}
		if withLogs {
			found = append(found, q.loggedErrors(ctx, p, c))
		}
		for _, hint := range found {
			if hint != nil {
				hints = append(hints, why.Of("container "+c.Name+" of pod "+p.Name, hint))
			}
		}
	}
	return hints
}

func hasOutput(r *messages.Reason) bool {
	return len(r.Output) > 0 || slices.ContainsFunc(r.Causes, hasOutput)
}

// podsBehind returns the pods of its own namespace that do the work of an object.
func (q *inquiry) podsBehind(o api.Object) (pods []*corev1.Pod) {
	var parts []api.Object
	switch o := o.(type) {
	case *corev1.Pod:
		return []*corev1.Pod{o}
	case *appsv1.ReplicaSet, *appsv1.StatefulSet, *appsv1.DaemonSet, *corev1.ReplicationController, *batchv1.Job:
		return slices.DeleteFunc(owned[*corev1.Pod](q.snapshot, o, "pods"), func(p *corev1.Pod) bool { return p.Namespace != o.GetNamespace() })
	case *corev1.Service:
		if len(o.Spec.Ports) > 0 { // one port suffices to find the pods
			for _, e := range q.readyEndpoints(o, &o.Spec.Ports[0]) {
				if e.pod != nil {
					pods = append(pods, e.pod)
				}
			}
		}
	case *appsv1.Deployment:
		parts = owned[api.Object](q.snapshot, o, "replicasets.apps")
	case *batchv1.CronJob:
		parts = owned[api.Object](q.snapshot, o, "jobs.batch")
	case *networkingv1.Ingress:
		backends := ingressapi.ServiceKeys(o)
		for _, key := range backends[:min(len(backends), maxBackends)] {
			if svc := q.object(key); svc != nil && q.viewer.CanRead(key) {
				parts = append(parts, svc)
			}
		}
	}
	for _, part := range parts {
		if part.GetNamespace() == o.GetNamespace() {
			pods = append(pods, q.podsBehind(part)...)
		}
	}
	return pods
}
