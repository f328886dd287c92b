package containerworker

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A container that is stopped in place waits, and its pod stays on the node. In runningState (state_test.go), attempt 0
// of container c is running. The effect "report" sends its status, and "launch u1.c.1" starts the next attempt.

var (
	stopRequest  = pod.Revise{Pod: annotated(dockercompat.StoppedAnnotation, "true")}
	startRequest = pod.Revise{Pod: podWithPolicy("")}
)

func isStoppedInPlace(s *state) bool { return dockercompat.IsContainerStopped(s.buildReport().Status) }

func TestAContainerStaysStoppedWhileItsPodIsAnnotated(t *testing.T) {
	for name, stop := range map[string]func(*state) []effect{
		"running": func(s *state) []effect {
			expectEffects(t, "the request", s.revise(stopRequest, noon), "report, wait 30s killDue, signal terminated")
			if ready, message := s.buildReport().Status.Ready, s.termination.message; ready || message != "Stopping container c on request" {
				t.Errorf("while it stops: ready is %t, with the message %q", ready, message)
			}
			return exit(s, 0, noon)
		},
		"backing off": func(s *state) []effect {
			s.restarts.streak = 3
			exit(s, 1, noon)
			return s.revise(stopRequest, noon)
		},
	} {
		s := runningState(t, "")
		expectEffects(t, name+", stopped", stop(s), "report")
		if !isStoppedInPlace(s) || s.buildReport().Over || s.attempt != 0 {
			t.Errorf("%s: got %s at attempt %d, want a stopped first attempt that can start again", name, statusLine(s), s.attempt)
		}
		expectEffects(t, name+", another update", s.revise(stopRequest, noon), "report")
		expectEffects(t, name+", started", s.revise(startRequest, noon), "report, launch u1.c.1")
	}
}

func TestAStoppedPodRequestsNoImageUntilItIsStarted(t *testing.T) {
	s := idleState()
	expectEffects(t, "stopped", s.run(pod.Run{Pod: stopRequest.Pod, Name: "c"}, noon), "report, report")
	expectEffects(t, "started", s.revise(startRequest, noon), "report, find app:1, wait 10s unanswered")
}

func TestDockersOnFailurePolicyKeepsASuccessStopped(t *testing.T) {
	for code, want := range map[uint32]bool{0: true, 1: false} {
		s := runningState(t, corev1.RestartPolicyAlways)
		s.revise(pod.Revise{Pod: annotated(dockercompat.RestartAnnotation, dockercompat.RestartOnFailure)}, noon)
		if exit(s, code, noon); isStoppedInPlace(s) != want {
			t.Errorf("exit code %d: got %s, want stopped to be %t", code, statusLine(s), want)
		}
	}
}
