package podworker

import (
	"errors"
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A pod worker cleans up in steps: the sandbox, the volumes, then the files. It begins once all containers are Over
// (exited for good) and the final status is written. The state's methods return the effects to carry out.

// A sandbox that is removed while it is still being created would leak.
func TestASandboxIsNotRemovedWhileItIsBeingMade(t *testing.T) {
	p := twoContainers()
	s := state{pod: p, lastStatus: p.Status.DeepCopy(), phase: preparing, sandbox: sandbox{phase: creating}, containerNames: []string{"a", "b"}, children: map[string]*child{}}
	for _, name := range s.containerNames {
		s.children[name] = &child{phase: running}
	}
	removes := func(effects []effect) bool { return slices.Contains(effects, effect(removeSandbox{})) }
	s.containerReported("a", pod.ContainerReport{Status: exited("a", 0), Over: true}, noon)
	s.containerReported("b", pod.ContainerReport{Status: exited("b", 0), Over: true}, noon)
	if effects := s.statusWritten(pod.Written{Number: s.sentReport}, noon); s.phase != removing || removes(effects) {
		t.Errorf("got phase %s with %v, want removing without removeSandbox", s.phase, effects)
	}
	if effects := s.sandboxCreated(sandboxCreated{sandbox: container.Sandbox{ID: "u1", Ready: true}}, noon); !removes(effects) || s.sandbox.observed != nil {
		t.Errorf("after the creation: got %v and the sandbox %+v, want it removed", effects, s.sandbox.observed)
	}
}

// A stale result of an earlier removal must not complete the current step.
func TestAStaleRemovalResultIsIgnored(t *testing.T) {
	p := twoContainers()
	p.DeletionTimestamp = &metav1.Time{Time: noon}
	s := state{pod: p, lastStatus: p.Status.DeepCopy(), phase: cleanedUp, removal: removal{next: cleanupDone}}
	s.resync(pod.Found{Sandbox: &container.Sandbox{ID: "u1"}}, noon) // a leftover sandbox restarts the cleanup
	s.removalStepDone(cleanupVolumes, nil, noon)
	if effects := s.removalStepDone(cleanupSandbox, nil, noon); !slices.Contains(effects, effect(unmount{})) {
		t.Errorf("after the sandbox's removal: got %v, want unmount", effects)
	}
}

func TestAFailedRemovalIsRetried(t *testing.T) {
	s := stateWith(removing, "main c stopped")
	expectEffects(t, "without the runtime", s.removalStepDone(cleanupSandbox, container.ErrGone, noon), "wait 1s removeRetry")
	expectEffects(t, "another error", s.removalStepDone(cleanupSandbox, errors.New("busy"), noon), "wait 2s removeRetry, FailedKillPod")
	expectEffects(t, "the first timer", s.removeRetry(s.epoch-1, noon), "")
	expectEffects(t, "the second timer", s.removeRetry(s.epoch, noon), "removeSandbox")
}
