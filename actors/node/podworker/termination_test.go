package podworker

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// A stopping pod is not terminal before its containers have stopped: a restart may be in progress while the status
// still shows the last exit. twoContainers (state_test.go) is a Running pod with the containers a and b and the restart
// policy OnFailure. A report's Stopped means that the exit is final. The pod fails because of b's exit code.
func TestAStoppingPodIsNotTerminalBeforeItsContainers(t *testing.T) {
	p := twoContainers()
	p.DeletionTimestamp = &metav1.Time{Time: noon}
	s := state{pod: p, lastStatus: &p.Status, phase: stopping, termination: termination{phase: stoppingContainers, killAt: noon.Add(time.Minute)}, containerNames: []string{"a", "b"}, children: map[string]*child{}}
	for _, name := range s.containerNames {
		s.children[name] = &child{phase: running, report: &pod.ContainerReport{Status: exited(name, 137), Stopped: name == "b"}}
	}
	report := func(r pod.ContainerReport) corev1.PodPhase {
		s.containerReported("a", r, noon)
		return s.lastStatus.Phase
	}
	if got := report(pod.ContainerReport{Status: exited("a", 137), Signaled: true}); got != corev1.PodRunning {
		t.Errorf("got phase %s while a may run, want Running", got)
	}
	if got := report(pod.ContainerReport{Status: exited("a", 0), Stopped: true}); got != corev1.PodFailed || s.phase != removing {
		t.Errorf("got phase %s after both have stopped, want Failed and the cleanup begun", got)
	}
}

func exited(name string, code int32) corev1.ContainerStatus {
	return corev1.ContainerStatus{Name: name, State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: code}}}
}

// The pod first leaves its Services (withdraw). Its grace period of 30 s starts with the proxy's reply or with the
// timeout, and both call withdrawn. "stop c 30s" stops container c, and the sidecar s waits for it.
func TestRepeatedMessagesDoNotExtendTheGracePeriod(t *testing.T) {
	s := stateWith(active, "side s started", "main c started")
	s.pod.DeletionTimestamp = &metav1.Time{Time: noon}
	later, killAt := noon.Add(time.Second), noon.Add(30*time.Second)
	expectEffects(t, "the deletion", s.handleDeletion(noon), "withdraw, wait 2s withdrawTimedOut")
	expectEffects(t, "an update during the withdrawal", s.handleDeletion(noon), "")
	expectEffects(t, "the reply", s.withdrawn(noon), "stop c 30s, wait 30s gracePeriodExpired")
	expectEffects(t, "the timeout", s.withdrawn(later), "")
	expectEffects(t, "an update during the grace period", s.handleDeletion(later), "")
	expectEffects(t, "the timer of another grace period", s.graceOver(later, killAt), "")
	expectEffects(t, "the end of the grace period", s.graceOver(killAt, killAt), "stop s 2s")
}
