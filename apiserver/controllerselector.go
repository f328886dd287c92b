package apiserver

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// checkControllerSelector rejects a controller's new pod if mutating admission has left it without the
// labels that the controller selects. The controller would release that pod and create another, without
// end. After a rejection it backs off and reports the error.
func (a admission) checkControllerSelector(req kadmission.Attributes) error {
	pod, isPod := req.GetObject().(*core.Pod)
	if !isPod || req.GetOperation() != kadmission.Create {
		return nil
	}
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || !isFromKubeSystem(req) {
		return nil
	}
	selector, err := metav1.LabelSelectorAsSelector(a.ownerSelector(req.GetNamespace(), owner))
	if err != nil {
		return nil // the controller reports its invalid selector
	}
	requirements, _ := selector.Requirements()
	for _, required := range requirements {
		if !required.Matches(labels.Set(pod.Labels)) {
			return kadmission.NewForbidden(req, fmt.Errorf(
				"after admission, the pod does not match the selector %q of %s %s: stop the mutating webhook or policy from changing the label %q, or select on other labels",
				required.String(), owner.Kind, owner.Name, required.Key()))
		}
	}
	return nil
}

// isFromKubeSystem reports whether req is from a ServiceAccount of kube-system, as those of the built-in controllers are.
func isFromKubeSystem(req kadmission.Attributes) bool {
	user := req.GetUserInfo()
	return user != nil && slices.Contains(user.GetGroups(), serviceaccount.MakeNamespaceGroupName(metav1.NamespaceSystem))
}

// ownerSelector returns the selector of a built-in controller, or nil. It ignores StatefulSets, whose
// pods have fixed names and so cannot multiply.
func (a admission) ownerSelector(namespace string, owner *metav1.OwnerReference) *metav1.LabelSelector {
	resource, _ := meta.UnsafeGuessKindToResource(schema.FromAPIVersionAndKind(owner.APIVersion, owner.Kind))
	kind := api.KindFor(resource.GroupResource().String())
	if kind == nil {
		return nil
	}
	object := journal.LookupOrSkip[api.Object](a.store.Hub(), kind.Key(namespace, owner.Name))
	if object == nil || object.GetUID() != owner.UID {
		return nil
	}
	switch o := object.(type) {
	case *corev1.ReplicationController:
		return &metav1.LabelSelector{MatchLabels: o.Spec.Selector}
	case *appsv1.ReplicaSet:
		return o.Spec.Selector
	case *appsv1.DaemonSet:
		return o.Spec.Selector
	case *batchv1.Job:
		return o.Spec.Selector
	}
	return nil
}
