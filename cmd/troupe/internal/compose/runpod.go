package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	apitypes "k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/rand"

	"github.com/troupe-sh/troupe/api/composenet"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

// A pod of "run" lacks [convert.ServiceLabel], so that no Service or workload selects it. It owns its companions:
// copies of the service's NetworkPolicy and Secrets. The service's own stay as the last "up" left them.
const (
	oneOffServiceLabel = "compose.troupe.sh/one-off-service" // the name of the service's workload
	// companionsGate keeps the pod from starting until its companions exist.
	companionsGate = "compose.troupe.sh/companions"
)

// planPod translates the service again, with the command line's changes.
func (r *oneOff) planPod() (pod *corev1.Pod, companions []*object, err error) {
	config := r.override(r.file.Services[r.service])
	r.file.Services[r.service] = config
	plan, err := r.planBinds()
	if err != nil {
		return nil, nil, err
	}
	service := plannedService(plan, r.service)
	if err := convert.MakeLasting(service, ""); err != nil {
		return nil, nil, err
	}
	if err := r.pinImage(service); err != nil {
		return nil, nil, err
	}
	if err := setFileOwners(service); err != nil {
		return nil, nil, err
	}
	pod = oneOffPod(service.Workload, config.ExtraHosts)
	if logins := r.existing[r.pullSecretKey()]; logins != nil && r.owns(logins) {
		pod.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: logins.GetName()}}
	}
	for i, secret := range ofKind(service.Objects, "Secret") {
		name := fmt.Sprintf("%s-%d", pod.Name, i)
		renameSecret(&pod.Spec, secret.GetName(), name)
		secret.SetName(name)
		companions = append(companions, secret)
	}
	if policy := indexByKey(plan.Shared)[key{"NetworkPolicy", service.Workload.GetName()}]; policy != nil {
		spec := decode[networkingv1.NetworkPolicySpec](policy, "spec")
		spec.PodSelector = metav1.LabelSelector{MatchLabels: map[string]string{composenet.OneOffPodLabel: pod.Name}}
		opensPublishedPorts := func(rule networkingv1.NetworkPolicyIngressRule) bool { return len(rule.From) == 0 }
		spec.Ingress = slices.DeleteFunc(spec.Ingress, opensPublishedPorts)
		if policy.Object["spec"], err = runtime.DefaultUnstructuredConverter.ToUnstructured(spec); err != nil {
			return nil, nil, err
		}
		policy.SetName(pod.Name)
		companions = append(companions, policy)
	}
	return pod, companions, nil
}

func oneOffPod(workload *object, extraHosts types.HostsList) *corev1.Pod {
	template := templateOf(workload)
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	pod.Namespace = workload.GetNamespace()
	pod.Name = workload.GetName() + "-run-" + rand.String(8)
	delete(pod.Labels, convert.ServiceLabel)
	pod.Labels[oneOffServiceLabel] = workload.GetName()
	pod.Labels[composenet.OneOffPodLabel] = pod.Name
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
	pod.Spec.Hostname = ""
	pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: companionsGate}}
	container := &pod.Spec.Containers[0]
	container.Ports = nil
	container.StdinOnce = container.Stdin

	// A service with a cluster IP maps its own names to the loopback address. Here, they must lead to the service.
	pod.Spec.HostAliases = nil
	for _, alias := range template.Spec.HostAliases {
		if slices.Contains(alias.Hostnames, workload.GetName()) {
			alias.Hostnames = filter(alias.Hostnames, func(name string) bool { return extraHosts[name] != nil })
		}
		if len(alias.Hostnames) > 0 {
			pod.Spec.HostAliases = append(pod.Spec.HostAliases, alias)
		}
	}
	return pod
}

// renameSecret changes a pod's references to a Secret.
func renameSecret(pod *corev1.PodSpec, from, to string) {
	rename := func(name *string) {
		if *name == from {
			*name = to
		}
	}
	for _, source := range pod.Containers[0].EnvFrom {
		if source.SecretRef != nil {
			rename(&source.SecretRef.Name)
		}
	}
	for _, variable := range pod.Containers[0].Env {
		if variable.ValueFrom != nil && variable.ValueFrom.SecretKeyRef != nil {
			rename(&variable.ValueFrom.SecretKeyRef.Name)
		}
	}
	for _, volume := range pod.Volumes {
		if volume.Secret != nil {
			rename(&volume.Secret.SecretName)
		}
	}
}

// startPod creates a pod of "run" with its companions, and waits until its container has started.
func (t *target) startPod(ctx context.Context, pod *corev1.Pod, companions []*object) error {
	pods := t.kube.CoreV1().Pods(t.namespace)
	created, err := pods.Create(ctx, pod, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	// A read brings a follower up to date. It would otherwise warn that the companions' owner does not exist.
	if _, err := pods.Get(ctx, pod.Name, metav1.GetOptions{}); err != nil {
		return err
	}
	for _, o := range companions {
		o.SetLabels(map[string]string{composenet.OneOffPodLabel: pod.Name})
		o.SetOwnerReferences([]metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: created.UID}})
		if _, err := t.objects(o.GetKind()).Create(ctx, o, metav1.CreateOptions{}); err != nil {
			return fmt.Errorf("create %s: %w", keyOf(o), err)
		}
	}
	const openGate = `{"spec": {"schedulingGates": [{"$patch": "delete", "name": "` + companionsGate + `"}]}}`
	if _, err := pods.Patch(ctx, pod.Name, apitypes.StrategicMergePatchType, []byte(openGate), metav1.PatchOptions{}); err != nil {
		return err
	}
	return t.awaitPodStart(ctx, pod.Name)
}

func (t *target) awaitPodStart(ctx context.Context, name string) error {
	var reason *messages.Reason
	var printedCode string
	explained, hopeful := time.Now(), time.Now()
	defer output.Await(t.ErrOut, "pod %s to start", name)()
	err := poll(ctx, t.waitTimeout, func(ctx context.Context) (bool, error) {
		pod, err := t.kube.CoreV1().Pods(t.namespace).Get(ctx, name, metav1.GetOptions{})
		switch {
		case err != nil:
			return apierrors.IsNotFound(err), err
		case podMeets(pod, started):
			return true, nil
		case time.Since(explained) < explainInterval:
			return false, nil
		}
		reason, _ = t.client.Why(ctx, "pods", t.namespace, name) // nil if there is no explanation at the moment
		explained = time.Now()
		if reason.GetSeverity() < messages.Severity_SEVERITY_ERROR {
			hopeful = explained
		}
		if containerStateOf(pod) == stateExited || time.Since(hopeful) > failureDelay {
			return true, errors.New("its pod has failed")
		}
		if reason.GetSeverity() > messages.Severity_SEVERITY_OK && rootcause.Of(reason).Code != printedCode {
			printedCode = rootcause.Of(reason).Code
			t.report("%s: waiting: %s", name, rootcause.Text(reason))
		}
		return false, nil
	})
	if err != nil {
		return withCause(err, reason)
	}
	return nil
}

// removeOneOff deletes a pod of "run", and waits until it is gone. The garbage collector deletes its companions.
func (t *target) removeOneOff(ctx context.Context, pod *corev1.Pod, graceSeconds *int64) error {
	pods := t.kube.CoreV1().Pods(t.namespace)
	err := pods.Delete(ctx, pod.Name, metav1.DeleteOptions{GracePeriodSeconds: graceSeconds})
	if err == nil {
		defer output.Await(t.ErrOut, "pod %s to stop", pod.Name)()
		err = poll(ctx, t.waitTimeout, func(ctx context.Context) (bool, error) {
			_, err := pods.Get(ctx, pod.Name, metav1.GetOptions{})
			return apierrors.IsNotFound(err), err
		})
	}
	if apierrors.IsNotFound(err) {
		return nil
	}
	return fmt.Errorf("delete pod/%s: %w", pod.Name, err)
}
