package podworker

import (
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A sandbox that is removed while it is still being created would leak.
func TestASandboxIsNotRemovedWhileItIsBeingMade(t *testing.T) {
	p := twoContainers()
	s := state{pod: p, lastStatus: p.Status.DeepCopy(), phase: preparing, sandbox: sandbox{phase: creating}, containerNames: []string{"a", "b"}, children: map[string]*child{}}
	for _, name := range s.containerNames {
		s.children[name] = &child{phase: running}
	}
	removes := func(todo []effect) bool { return slices.Contains(todo, effect(removeSandbox{})) }
	s.containerReported("a", pod.ContainerReport{Status: exited("a", 0), Over: true}, noon)
	s.containerReported("b", pod.ContainerReport{Status: exited("b", 0), Over: true}, noon)
	if todo := s.statusWritten(pod.Written{Number: s.sentReport}, noon); s.phase != removing || removes(todo) {
		t.Errorf("phase %s, todo %v", s.phase, todo)
	}
	if todo := s.sandboxCreated(sandboxCreated{sandbox: container.Sandbox{ID: "u1", Ready: true}}, noon); !removes(todo) || s.sandbox.observed != nil {
		t.Errorf("once it is made: %v, and it shows %+v", todo, s.sandbox.observed)
	}
}

// A stale result of an earlier removal must not complete the current step.
func TestAStaleRemovalResultIsIgnored(t *testing.T) {
	p := twoContainers()
	p.DeletionTimestamp = &metav1.Time{Time: noon}
	s := state{pod: p, lastStatus: p.Status.DeepCopy(), phase: cleanedUp, removal: removal{next: cleanupDone}}
	s.resync(pod.Found{Sandbox: &container.Sandbox{ID: "u1"}}, noon)
	s.removalStepDone(cleanupVolumes, nil, noon)
	if todo := s.removalStepDone(cleanupSandbox, nil, noon); !slices.Contains(todo, effect(unmount{})) {
		t.Errorf("with the sandbox gone: %v", todo)
	}
}
