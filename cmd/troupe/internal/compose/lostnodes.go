package compose

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
)

// stateUnknown is the state of a container on an unreachable node. Docker has no such state.
const stateUnknown containerState = "unknown"

// lostNodes returns the names of the unreachable nodes. A user who cannot list nodes learns them from the pods that were ready.
func lostNodes(ctx context.Context, kube kubernetes.Interface, pods []*corev1.Pod) (sets.Set[string], error) {
	lost := sets.New[string]()
	nodes, err := kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err == nil {
		for i := range nodes.Items {
			if nodecondition.IsUnreachable(&nodes.Items[i]) {
				lost.Insert(nodes.Items[i].Name)
			}
		}
		return lost, nil
	}
	for _, pod := range pods {
		if slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Reason == api.ReasonNodeSilent }) {
			lost.Insert(pod.Spec.NodeName)
		}
	}
	return lost, ignoreForbidden(err)
}

// isOnLostNode reports whether a container that has not exited is on one of the nodes.
func isOnLostNode(pod *corev1.Pod, lost sets.Set[string]) bool {
	return lost.Has(pod.Spec.NodeName) && containerStateOf(pod) != stateExited
}
