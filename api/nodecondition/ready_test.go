package nodecondition

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A node is in service if it is ready and not being deleted. It is reachable if it reports Ready itself, even as False.
func TestPredicatesFollowReadyCondition(t *testing.T) {
	node := func(ready corev1.ConditionStatus) *corev1.Node {
		return &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{
			{Type: corev1.NodeDiskPressure, Status: corev1.ConditionTrue},
			{Type: corev1.NodeReady, Status: ready},
		}}}
	}
	deleted := node(corev1.ConditionTrue)
	deleted.DeletionTimestamp = &metav1.Time{}
	type health struct{ ready, inService, reachable, unreachable bool }
	for name, c := range map[string]struct {
		node *corev1.Node
		want health
	}{
		"no status": {&corev1.Node{}, health{}},
		"ready":     {node(corev1.ConditionTrue), health{ready: true, inService: true, reachable: true}},
		"deleted":   {deleted, health{ready: true, reachable: true}},
		"not ready": {node(corev1.ConditionFalse), health{reachable: true}},
		"unknown":   {node(corev1.ConditionUnknown), health{unreachable: true}},
	} {
		got := health{IsReady(c.node), InService(c.node), IsReachable(c.node), IsUnreachable(c.node)}
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
	if got := Ready(nil); got.Type != "" {
		t.Errorf("a nil node has the condition %+v", got)
	}
}
