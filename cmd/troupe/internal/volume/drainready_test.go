package volume

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestAMovedPodThatFailsAgainIsNotReady(t *testing.T) {
	pod := func(name string, ready corev1.ConditionStatus) corev1.Pod {
		return corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Controller: new(true)}}},
			Status:     corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}}},
		}
	}
	app := &movedApp{ready: []string{"healthy", "crashing", "asleep"}}
	app.observeRelapse([]corev1.Pod{pod("healthy", corev1.ConditionTrue), pod("crashing", corev1.ConditionFalse), pod("unrelated", corev1.ConditionFalse)})
	if !slices.Equal(app.ready, []string{"healthy", "asleep"}) || !slices.Equal(app.unready, []string{"crashing"}) {
		t.Errorf("ready are %v and unready %v, want only the crashing pod unready", app.ready, app.unready)
	}
}
