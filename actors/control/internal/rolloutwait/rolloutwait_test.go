package rolloutwait

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestARolloutWithoutNewPodsWaitsOnlyIfOldPodsStopFirst(t *testing.T) {
	old := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{DeletionTimestamp: new(metav1.Unix(60, 0))}}
	for _, stopsFirst := range []bool{false, true} {
		pods := Pods{Terminating: []*corev1.Pod{old}, StopsFirst: stopsFirst}
		if got := pods.Waits(nil, time.Unix(0, 0)); got != stopsFirst {
			t.Errorf("StopsFirst is %t: got %t", stopsFirst, got)
		}
	}
}
