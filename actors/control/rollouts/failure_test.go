package rollouts

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/trial"
)

// A crash loop triggers an automatic rollback. A high restart count alone must not, if the last run was longer than 10
// minutes (trial.StableRun).
func TestAnExitAfterALongRunIsNoCrashLoop(t *testing.T) {
	start := metav1.Unix(1_700_000_000, 0)
	for ranFor, fails := range map[time.Duration]bool{time.Second: true, 24 * time.Hour: false} {
		exit := &corev1.ContainerStateTerminated{ExitCode: 1, StartedAt: start, FinishedAt: metav1.NewTime(start.Add(ranFor))}
		status := corev1.ContainerStatus{RestartCount: trial.MaxFailures, State: corev1.ContainerState{Terminated: exit}}
		if got := detectCrashLoop(&corev1.Pod{}, status, nil); (got != nil) != fails {
			t.Errorf("after a run of %s: got %+v, want a crash loop: %t", ranFor, got, fails)
		}
	}
}

func TestFailedStartsAndHooksCountAsExits(t *testing.T) {
	now := metav1.Unix(1_700_000_000, 0)
	startError := &corev1.ContainerStateTerminated{ContainerID: "exited", ExitCode: 128, Reason: "StartError", StartedAt: metav1.Unix(0, 0), FinishedAt: now}
	stopped := &corev1.ContainerStateTerminated{ContainerID: "exited", Reason: "Completed", StartedAt: now, FinishedAt: now}
	for name, c := range map[string]struct {
		restarts    int32
		id, waiting string
		lastExit    *corev1.ContainerStateTerminated
		want        string // the end of the cause; empty if the rollout has not failed
	}{
		"two failed starts":         {1, "exited", "RunContainerError", startError, ""},
		"three failed starts":       {2, "exited", "RunContainerError", startError, "3 times, last with code 128 (StartError)"},
		"two failed hooks":          {1, "exited", "PostStartHookError", stopped, ""},
		"the third hook is running": {2, "next", "ContainerCreating", stopped, ""},
		"three failed hooks":        {2, "exited", "PostStartHookError", stopped, "after its postStart hook failed"},
		"the back-off after them":   {2, "exited", "CrashLoopBackOff", stopped, "3 times, last with code 0 (Completed)"},
	} {
		got := detectCrashLoop(&corev1.Pod{}, corev1.ContainerStatus{
			ContainerID:          c.id,
			RestartCount:         c.restarts,
			State:                corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: c.waiting}},
			LastTerminationState: corev1.ContainerState{Terminated: c.lastExit},
		}, nil)
		if failed := got != nil; failed != (c.want != "") {
			t.Errorf("%s: got the failure %+v, want %q", name, got, c.want)
		} else if failed && !strings.HasSuffix(got.cause, c.want) {
			t.Errorf("%s: got the cause %q, want the ending %q", name, got.cause, c.want)
		}
	}
}

func TestAStoppedPodSuspendsTheProgressDeadline(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	stopped := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{dockercompat.StoppedAnnotation: "true"}}}
	pass := &reconcilePass{now: now, workload: &workload{Object: &appsv1.StatefulSet{}, desired: 1, updatedPods: []*corev1.Pod{stopped}}}
	s := &state{progress: progress{since: now.Add(-time.Hour)}}
	if got := s.detectFailure(pass); got != nil {
		t.Errorf("got the failure %+v, want none", got)
	}
	if _, overdue := s.overdue(pass); overdue {
		t.Error("the time before the pod's start counts toward the deadline")
	}
}
