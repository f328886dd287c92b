package scheduler

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

func TestASlowSearchLetsTheOtherPodsOfItsNamespaceGoFirst(t *testing.T) {
	claimant := func(namespace, name string) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Spec: corev1.PodSpec{ResourceClaims: []corev1.PodResourceClaim{{}}}}
	}
	slow, quick, stranger := claimant("tenant", "slow"), claimant("tenant", "quick"), claimant("other", "quick")
	s := &state{pauses: newSearchPauses(), activeQueue: map[api.Key]queueOrder{}, unschedulable: map[api.Key]unschedulablePod{}}
	now := time.Unix(0, 0)
	s.park(slow, now)
	s.pauses.start(api.KeyOf(slow), 2*time.Second, true, now)
	if !s.isPaused(slow) || !s.isPaused(quick) || s.isPaused(stranger) {
		t.Fatal("want exactly the pods of the slow search's namespace paused")
	}
	s.pauses.deferred[api.KeyOf(quick)] = queueOrder{}
	s.unschedulable[api.KeyOf(quick)] = unschedulablePod{} // overdue
	if s.requeueOverdue(now); len(s.activeQueue) > 0 {
		t.Fatalf("the queue is %v, want no deferred pod in it", s.activeQueue)
	}

	for _, step := range []struct {
		after time.Duration
		due   *corev1.Pod
	}{{20 * time.Second, quick}, {10*time.Minute - 20*time.Second, slow}} {
		if next := s.pauses.next(now); next != step.after {
			t.Fatalf("the next pause ends in %v, want %v", next, step.after)
		}
		now = now.Add(step.after)
		s.expirePauses(now)
		_, queued := s.activeQueue[api.KeyOf(step.due)]
		if onlyItsTurn := queued && len(s.activeQueue) == 1; !onlyItsTurn || s.isPaused(step.due) {
			t.Errorf("the queue is %v, want only the pod %s, and no pause for it", s.activeQueue, step.due.Name)
		}
		clear(s.activeQueue)
	}
}
