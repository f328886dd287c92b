package containerworker

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A checkpoint on disk lets a restarted container worker resume unfinished work. pod.Run passes it in, with the
// containers found in the runtime (fact) and the last reported status (Old). The helpers are in state_test.go: fact(1,
// ...) is attempt 1 of container c, with the ID "u1.c.1". Among the effects, "report" sends the status to the pod
// worker, and "hook 1" runs this worker's first hook. "wait" sets a timer for SIGKILL (killDue), for the inspection
// after it (look) or for a restart (retry).

// withHooks returns a pod with postStart and preStop hooks, and enter announces that its sandbox is ready. A container
// is reported as running only after its hook, so such a status overrides an outdated checkpoint.
func TestOnlyAnUnfinishedPostStartRunsAgain(t *testing.T) {
	pending := pod.ContainerCheckpoint{Attempt: 1, PostStartPending: true}
	reported := &corev1.ContainerStatus{
		Name: "c", RestartCount: 1, ContainerID: "containerd://u1.c.1", State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}},
	}
	for name, c := range map[string]struct {
		saved pod.ContainerCheckpoint
		old   *corev1.ContainerStatus
		want  string
	}{
		"interrupted":                       {saved: pending, want: "report, hook 1"},
		"finished":                          {saved: pod.ContainerCheckpoint{Attempt: 1}},
		"finished while the disk was full":  {saved: pending, old: reported},
		"started by an earlier release":     {},
		"interrupted in an older container": {saved: pod.ContainerCheckpoint{PostStartPending: true}},
	} {
		s := idleState()
		s.run(pod.Run{Pod: withHooks(), Name: "c", Found: []container.Container{fact(1, container.Running)}, Old: c.old, Checkpoint: c.saved}, noon)
		if got, want := s.buildReport().Status.Ready, c.want == ""; got != want {
			t.Errorf("%s: ready is %t, want %t", name, got, want)
		}
		expectEffects(t, name, s.enter(pod.Enter{Number: 1}), c.want)
		expectEffects(t, name+", entered again", s.enter(pod.Enter{Number: 2}), "")
	}
}

// Left is the rest of the grace period. The preStop hook runs again if time is left and the signal was not sent. A
// container that was not signaled yet still gets two seconds.
func TestAnInterruptedStopResumes(t *testing.T) {
	for want, stop := range map[string]pod.ContainerStop{
		"wait 7s killDue, hook 1, report":    {Left: 7 * time.Second},
		"wait 7s killDue":                    {Left: 7 * time.Second, Signaled: true},
		"wait 2s killDue, signal terminated": {},
		"signal killed, wait 2s look":        {Signaled: true},
	} {
		stop.Cause = pod.ProbeFailed
		run := pod.Run{Pod: withHooks(), Name: "c", Found: []container.Container{fact(0, container.Running)}, Checkpoint: pod.ContainerCheckpoint{Stop: stop}}
		expectEffects(t, "adopted", idleState().run(run, noon), "report, inspect u1.c.0, "+want)
	}
}

// The streak counts consecutive quick exits. It determines the back-off, and the total of nine restarts does not. A
// streak of 1 gives the first back-off, 10 s.
func TestBackOffIgnoresRestartsBeforeTheStreak(t *testing.T) {
	s, exited := idleState(), fact(9, container.Exited)
	s.run(pod.Run{Pod: podWithPolicy(""), Name: "c", Found: []container.Container{exited}, Checkpoint: pod.ContainerCheckpoint{Attempt: 9, Streak: 1}}, noon)
	expectEffects(t, "exited", s.inspected(inspected{id: exited.ID, observed: exited}, noon), "report, wait 10s retry")
}

func TestAnOrdinaryContainerHasNoCheckpoint(t *testing.T) {
	if c, _ := runningState(t, "").checkpoint(); c != (checkpoint{}) {
		t.Errorf("got %+v, want none", c)
	}
}

// The checkpoint is one attempt ahead, so the previous worker had finished the back-off and was about to restart.
func TestARestartThatWasDueResumesWithoutABackOff(t *testing.T) {
	for events, p := range map[string]*corev1.Pod{"": podWithPolicy(""), "RestartRequested": requestingRestart(4)} {
		s := idleState()
		s.run(pod.Run{Pod: p, Name: "c", Found: []container.Container{fact(3, container.Exited)}, Checkpoint: pod.ContainerCheckpoint{Attempt: 4, Streak: 4}}, noon)
		effects := exit(s, 1, noon)
		expectEffects(t, "exited", effects, "report, find app:1, wait 10s unanswered")
		if got := eventReasons(effects); got != events {
			t.Errorf("got the Events %q, want %q", got, events)
		}
	}
}

// The checkpoint has a stop of attempt 1. The runtime has only its predecessor, or shows that it never ran.
func TestAStopResumesOnlyForTheContainerThatRan(t *testing.T) {
	saved := pod.ContainerCheckpoint{Attempt: 1, Stop: pod.ContainerStop{Cause: pod.ProbeFailed}}
	for _, found := range []container.Container{fact(0, container.Exited), fact(1, container.Created)} {
		s := idleState()
		s.run(pod.Run{Pod: podWithPolicy(""), Name: "c", Found: []container.Container{found}, Checkpoint: saved}, noon)
		if s.buildReport().Ending {
			t.Errorf("%s is %s, and is being stopped", found.ID, found.State)
		}
	}
}

// Under the restart policy Never, only a restart of all containers (Again) runs the container again.
func TestARestartOfAllContainersSurvivesARestartOfTheWorker(t *testing.T) {
	for _, again := range []bool{false, true} {
		s := runningState(t, corev1.RestartPolicyNever)
		s.leave(pod.Leave{Number: 2, Grace: time.Second, Again: again}, noon)
		saved, _ := s.checkpoint()
		next := idleState()
		next.run(pod.Run{Pod: s.pod, Name: "c", Found: []container.Container{fact(0, container.Exited)}, Checkpoint: saved.ContainerCheckpoint}, noon)
		exit(next, 0, noon)
		if over := next.buildReport().Over; over == again {
			t.Errorf("with Again %t, Over is %t", again, over)
		}
	}
}
