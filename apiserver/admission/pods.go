package admission

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// Pods holds the pods that an actor makes to the rules. Those of one owner come from
// one template: while no rule tells them apart, the first stands for all of them.
//
// Under a quota one passes at a time, and the actor asks again for the others: a recount
// forgets what is admitted and not yet written.
func (c *Chain) Pods(ctx context.Context, changes []command.Change) (may, refused []command.Change, why []command.Result) {
	now := c.config.Hub.Snapshot()
	each := slices.ContainsFunc(c.members, func(m *member) bool { return m.each && m.concerns("pods", now) })
	var first struct {
		like *corev1.Pod
		is   *corev1.Pod
		err  error
	}
	counted := map[string]bool{} // namespaces with a quota, in which one has had its turn
	for _, change := range changes {
		pod, ok := change.Object.(*corev1.Pod)
		if !ok || change.Op != command.Create {
			may = append(may, change)
			continue
		}
		if counted[pod.Namespace] {
			continue
		}
		counted[pod.Namespace] = each && len(now.List("resourcequotas", pod.Namespace)) > 0
		if each || first.like == nil || !sameOwner(first.like, pod) {
			first.like = pod
			first.is, first.err = c.pod(ctx, pod)
		}
		if first.err != nil {
			refused, why = append(refused, change), append(why, command.Result{Err: first.err})
			continue
		}
		change.Object = first.is // which the registry does not change
		may = append(may, change)
	}
	return may, refused, why
}

func sameOwner(a, b *corev1.Pod) bool {
	of, is := metav1.GetControllerOfNoCopy(a), metav1.GetControllerOfNoCopy(b)
	return of != nil && is != nil && of.UID == is.UID
}

// objects are the kinds, for plugins that convert them.
var objects = kadmission.NewObjectInterfacesFromScheme(api.Scheme)

// pod is what the rules make of one.
func (c *Chain) pod(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	in := &core.Pod{}
	if err := api.Scheme.Convert(pod.DeepCopy(), in, nil); err != nil {
		return nil, err
	}
	who := "replicaset-controller"
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind == "ReplicationController" {
		who = "replication-controller"
	}
	a := kadmission.NewAttributesRecord(in, nil, corev1.SchemeGroupVersion.WithKind("Pod"), pod.Namespace, pod.Name,
		corev1.SchemeGroupVersion.WithResource("pods"), "", kadmission.Create, &metav1.CreateOptions{}, false,
		// The rules know them by the names that they have in Kubernetes.
		serviceaccount.UserInfo(metav1.NamespaceSystem, who, ""))
	if err := c.Admit(ctx, a, objects); err != nil {
		return nil, err
	}
	if err := c.Validate(ctx, a, objects); err != nil {
		return nil, err
	}
	in.Status = core.PodStatus{} // its class of service follows from what it asks for now
	out := &corev1.Pod{}
	if err := api.Scheme.Convert(in, out, nil); err != nil {
		return nil, err
	}
	o, err := api.Prepare(out)
	if err != nil {
		return nil, err
	}
	return o.(*corev1.Pod), nil
}
