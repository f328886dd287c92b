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

// podWithMemory returns a pod whose container has the given memory and resize policy.
func podWithMemory(memory string, policy corev1.ResourceResizeRestartPolicy) *corev1.Pod {
	p := object(corev1.RestartPolicyNever)
	list := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}
	p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: list, Limits: list}
	p.Spec.Containers[0].ResizePolicy = []corev1.ContainerResizePolicy{{ResourceName: corev1.ResourceMemory, RestartPolicy: policy}}
	return p
}

// reportedMemory returns the memory limit in the status.
func reportedMemory(s *state) string {
	return s.buildReport().Status.Resources.Limits.Memory().String()
}

// runsWith returns a state that has adopted a running container with the given memory.
func runsWith(t *testing.T, memory string, now *corev1.Pod) *state {
	t.Helper()
	s, was := fresh(), podWithMemory(memory, corev1.NotRequired)
	found := fact(0, container.Running, func(c *container.Container) { c.Grant = pod.GrantOf(was, &was.Spec.Containers[0]).String() })
	expect(t, "found", s.run(pod.Run{Pod: now, Name: "c", Found: []container.Container{found}}, noon), "report, inspect u1.c.0")
	s.enter(pod.Enter{Number: 1})
	return s
}

func updates(todo []effect) (all []updateResources) {
	for _, e := range todo {
		if u, ok := e.(updateResources); ok {
			all = append(all, u)
		}
	}
	return all
}

func TestInPlaceResize(t *testing.T) {
	s := runsWith(t, "64Mi", podWithMemory("64Mi", corev1.NotRequired))
	if todo := s.resize(noon); len(todo) > 0 {
		t.Errorf("it has them: %v", todo)
	}
	todo := updates(s.revise(pod.Revise{Pod: podWithMemory("96Mi", corev1.NotRequired)}, noon))
	if len(todo) != 1 || todo[0].id != "u1.c.0" || todo[0].resources.Memory != 96<<20 {
		t.Fatalf("updates %+v", todo)
	}
	if reportedMemory(s) != "64Mi" {
		t.Errorf("before it is done it has %s", reportedMemory(s))
	}
	// Once more, before the first is done.
	if more := updates(s.revise(pod.Revise{Pod: podWithMemory("32Mi", corev1.NotRequired)}, noon)); len(more) > 0 {
		t.Errorf("two at a time: %v", more)
	}
	last := updates(s.resized(resized{id: "u1.c.0", grant: todo[0].grant}, noon))
	if len(last) != 1 || last[0].resources.Memory != 32<<20 || reportedMemory(s) != "96Mi" {
		t.Fatalf("has %s, then %+v", reportedMemory(s), last)
	}

	expect(t, "memory is in use", s.resized(resized{id: "u1.c.0", grant: last[0].grant, err: container.ErrInUse}, noon), "report, wait 5s resizeDue")
	if reportedMemory(s) != "96Mi" || s.buildReport().Hitch == "" {
		t.Errorf("has %s, hitch %q", reportedMemory(s), s.buildReport().Hitch)
	}
	if again := updates(s.resizeDue(s.resizing.epoch, noon)); len(again) != 1 {
		t.Errorf("tried again: %v", again)
	}
	expect(t, "done", s.resized(resized{id: "u1.c.0", grant: last[0].grant}, noon), "report")
	if reportedMemory(s) != "32Mi" || s.buildReport().Hitch != "" || s.buildReport().Status.RestartCount != 0 {
		t.Errorf("has %s, hitch %q", reportedMemory(s), s.buildReport().Hitch)
	}
	expect(t, "a timer of before", s.resizeDue(1, noon), "")
}

func TestAResizeThatRequiresARestart(t *testing.T) {
	s := runsWith(t, "64Mi", podWithMemory("64Mi", corev1.RestartContainer))
	expect(t, "it has to end", s.revise(pod.Revise{Pod: podWithMemory("96Mi", corev1.RestartContainer)}, noon), "report, wait 30s killDue, signal terminated")
	if reportedMemory(s) != "64Mi" {
		t.Errorf("while it ends it has %s", reportedMemory(s))
	}
	s.signaled(signaled{id: "u1.c.0"})
	todo := s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	if statusLine(s) != "#0 Completed" || reportedMemory(s) != "96Mi" {
		t.Errorf("%s with %s, %s", statusLine(s), reportedMemory(s), line(todo))
	}
	todo = s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	if len(todo) != 1 || todo[0].(launch).spec.Resources.Memory != 96<<20 {
		t.Errorf("the next: %+v", todo)
	}
}

// The actual resources are stored with the container.
func TestAResizeResumesAfterAnAgentRestart(t *testing.T) {
	s := runsWith(t, "64Mi", podWithMemory("96Mi", corev1.NotRequired))
	if reportedMemory(s) != "64Mi" {
		t.Errorf("it has %s", reportedMemory(s))
	}
	if todo := updates(s.resize(noon.Add(time.Second))); len(todo) != 1 {
		t.Errorf("it goes on with %v", todo)
	}
	ended := s.resized(resized{id: "u1.c.0", err: errors.Join(container.ErrNotReady)}, noon)
	if !slices.Equal(ended, []effect{inspect{"u1.c.0"}}) {
		t.Errorf("it has ended: %v", ended)
	}
}
