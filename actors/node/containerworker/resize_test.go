package containerworker

import (
	"errors"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// revise passes an updated pod to the container worker's state machine, and resized the runtime's result. A grant is a
// container's actual resources, and a report's Hitch is why a resize cannot be applied. "u1.c.0" and fact(0, ...) are
// attempt 0 of the pod's only container (state_test.go). The effect "report" sends its status. "wait" sets a timer: for
// the first retry of a resize (resizeDue), or for the end of the default grace period (killDue).

// podWithMemory returns a pod whose container has the given memory and resize policy.
func podWithMemory(memory string, policy corev1.ResourceResizeRestartPolicy) *corev1.Pod {
	p := podWithPolicy(corev1.RestartPolicyNever)
	list := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}
	p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: list, Limits: list}
	p.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceMemory, RestartPolicy: policy}}
	return p
}

// reportedMemory returns the memory limit in the status.
func reportedMemory(s *state) string {
	return s.buildReport().Status.Resources.Limits.Memory().String()
}

// runsWith returns a state that has adopted a running container with the given memory. now is the pod's current spec,
// which can differ.
func runsWith(t *testing.T, memory string, now *corev1.Pod) *state {
	t.Helper()
	s, was := idleState(), podWithMemory(memory, corev1.NotRequired)
	found := fact(0, container.Running, func(c *container.Container) { c.Grant = pod.GrantOf(was, &was.Spec.Containers[0]).String() })
	expectEffects(t, "found", s.run(pod.Run{Pod: now, Name: "c", Found: []container.Container{found}}, noon), "report, inspect u1.c.0")
	s.enter(pod.Enter{Number: 1})
	return s
}

func updates(effects []effect) (all []updateResources) {
	for _, e := range effects {
		if u, ok := e.(updateResources); ok {
			all = append(all, u)
		}
	}
	return all
}

// One update runs at a time, the status shows only what was applied, and a failed update is retried.
func TestInPlaceResize(t *testing.T) {
	s := runsWith(t, "64Mi", podWithMemory("64Mi", corev1.NotRequired))
	if effects := s.resize(noon); len(effects) > 0 {
		t.Errorf("with unchanged resources: %v, want none", effects)
	}
	effects := updates(s.revise(pod.Revise{Pod: podWithMemory("96Mi", corev1.NotRequired)}, noon))
	if len(effects) != 1 || effects[0].id != "u1.c.0" || effects[0].resources.Memory != 96<<20 {
		t.Fatalf("got %+v, want one update to 96Mi", effects)
	}
	if reportedMemory(s) != "64Mi" {
		t.Errorf("before it is done it has %s, want 64Mi", reportedMemory(s))
	}
	// Once more, before the first is done.
	if more := updates(s.revise(pod.Revise{Pod: podWithMemory("32Mi", corev1.NotRequired)}, noon)); len(more) > 0 {
		t.Errorf("two at a time: %v, want none", more)
	}
	last := updates(s.resized(resized{id: "u1.c.0", grant: effects[0].grant}, noon))
	if len(last) != 1 || last[0].resources.Memory != 32<<20 || reportedMemory(s) != "96Mi" {
		t.Fatalf("got %s and %+v, want 96Mi and an update to 32Mi", reportedMemory(s), last)
	}

	// The first retry is due after 5 s (resizeRetryMin).
	expectEffects(t, "memory is in use", s.resized(resized{id: "u1.c.0", grant: last[0].grant, err: container.ErrInUse}, noon), "report, wait 5s resizeDue")
	if reportedMemory(s) != "96Mi" || s.buildReport().Hitch == "" {
		t.Errorf("unexpected memory %s or resize error %q", reportedMemory(s), s.buildReport().Hitch)
	}
	if again := updates(s.resize(noon)); len(again) != 1 {
		t.Errorf("tried again: %v, want 1", again)
	}
	expectEffects(t, "done", s.resized(resized{id: "u1.c.0", grant: last[0].grant}, noon), "report")
	if reportedMemory(s) != "32Mi" || s.buildReport().Hitch != "" || s.buildReport().Status.RestartCount != 0 {
		t.Errorf("unexpected memory %s or resize error %q", reportedMemory(s), s.buildReport().Hitch)
	}
	expectEffects(t, "a stale timer", s.resize(noon), "")
}

func TestAResizeThatRequiresARestart(t *testing.T) {
	s := runsWith(t, "64Mi", podWithMemory("64Mi", corev1.RestartContainer))
	expectEffects(t, "the container is stopped", s.revise(pod.Revise{Pod: podWithMemory("96Mi", corev1.RestartContainer)}, noon), "report, wait 30s killDue, signal terminated")
	if reportedMemory(s) != "64Mi" {
		t.Errorf("while it ends it has %s, want 64Mi", reportedMemory(s))
	}
	s.signaled(signaled{id: "u1.c.0"})
	effects := s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	if statusLine(s) != "#0 Completed" || reportedMemory(s) != "96Mi" {
		t.Errorf("%s with %s, %s", statusLine(s), reportedMemory(s), formatEffects(effects))
	}
	effects = s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	if len(effects) != 1 || effects[0].(launch).spec.Resources.Memory != 96<<20 {
		t.Errorf("got %+v, want a launch with 96Mi", effects)
	}
}

// The actual resources are stored with the container.
func TestAResizeResumesAfterAnAgentRestart(t *testing.T) {
	s := runsWith(t, "64Mi", podWithMemory("96Mi", corev1.NotRequired))
	if reportedMemory(s) != "64Mi" {
		t.Errorf("the status has %s, want 64Mi", reportedMemory(s))
	}
	if effects := updates(s.resize(noon.Add(time.Second))); len(effects) != 1 {
		t.Errorf("got the updates %v, want 1", effects)
	}
	ended := s.resized(resized{id: "u1.c.0", err: errors.Join(container.ErrNotReady)}, noon)
	if !slices.Equal(ended, []effect{inspect{"u1.c.0"}}) {
		t.Errorf("got %v for an exited container, want an inspection", ended)
	}
}
