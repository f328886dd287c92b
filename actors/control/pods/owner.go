package pods

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/replicas"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/cluster/journal"
)

var (
	replicaControllers = []string{"replicasets.apps", "replicationcontrollers"}
	builtInControllers = append([]string{"statefulsets.apps", "daemonsets.apps", "jobs.batch"}, replicaControllers...)
)

// controllerKey returns the key of o's controller, if that is of one of the resources.
func controllerKey(o metav1.Object, resources []string) (api.Key, bool) {
	if owner := metav1.GetControllerOfNoCopy(o); owner != nil {
		for _, resource := range resources {
			if key, ok := replicas.OwnerKey(resource, o.GetNamespace(), owner); ok {
				return key, true
			}
		}
	}
	return api.Key{}, false
}

// isBare reports whether the pod has no controller.
func isBare(pod *corev1.Pod) bool { return metav1.GetControllerOfNoCopy(pod) == nil }

// isReplica reports whether the pod is one of interchangeable copies, so that it can run beside
// its replacement. A Deployment with the Recreate strategy declares that its pods cannot. Compose also chooses that
// strategy for host ports and devices, which do not conflict between nodes.
func (s *state) isReplica(pod *corev1.Pod) bool {
	key, ok := controllerKey(pod, replicaControllers)
	find := reconcile.Lookup(s.hub)
	if set, found := find(key).(*appsv1.ReplicaSet); found {
		key, _ = controllerKey(set, []string{"deployments.apps"})
		d, found := find(key).(*appsv1.Deployment)
		stopsFirst := found && d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType
		if stopsFirst && composelabels.IsManaged(d) {
			return !hasLastingStorage(pod) && !s.hasPrivatePort(d, pod)
		}
		return !stopsFirst
	}
	return ok // true for a ReplicationController, or a ReplicaSet that no longer exists
}

// hasLastingStorage reports whether a Compose service's pod has a volume that outlasts it, and that another node could mount.
func hasLastingStorage(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil || v.NFS != nil })
}

// hasPrivatePort reports whether a Compose service has a port only at 127.0.0.1. Its clients cannot follow it to another node.
func (s *state) hasPrivatePort(d *appsv1.Deployment, pod *corev1.Pod) bool {
	var published []corev1.ServicePort
	if service := journal.MustGet[*corev1.Service](s.hub, d.Namespace, d.Name+composelabels.PublishedSuffix); service != nil {
		published = service.Spec.Ports
	}
	return slices.ContainsFunc(pod.Spec.Containers[0].Ports, func(p corev1.ContainerPort) bool {
		return p.HostIP == "127.0.0.1" && !slices.ContainsFunc(published, func(other corev1.ServicePort) bool { return other.Port == p.HostPort })
	})
}

// hasOperator reports whether an operator manages the pod, directly or through a StatefulSet.
func (s *state) hasOperator(pod *corev1.Pod) bool {
	key, builtIn := controllerKey(pod, builtInControllers)
	if !builtIn {
		return !isBare(pod)
	}
	set, ok := reconcile.Lookup(s.hub)(key).(*appsv1.StatefulSet) // the controller can be of another kind
	return ok && len(set.OwnerReferences) > 0
}

// templateNode returns the nodeName in the pod template of the pod's controller.
func (s *state) templateNode(pod *corev1.Pod) string {
	key, _ := controllerKey(pod, builtInControllers)
	switch owner := reconcile.Lookup(s.hub)(key).(type) {
	case *appsv1.ReplicaSet:
		return owner.Spec.Template.Spec.NodeName
	case *appsv1.StatefulSet:
		return owner.Spec.Template.Spec.NodeName
	case *batchv1.Job:
		return owner.Spec.Template.Spec.NodeName
	case *corev1.ReplicationController:
		return owner.Spec.Template.Spec.NodeName
	}
	return ""
}
