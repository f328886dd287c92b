package containerworker

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// revise passes an updated pod to the container worker's state machine. The pod (state_test.go) has one container with
// the image app:1 and the restart policy Always. "u1.c.N" and fact(N, ...) are its attempt N. The effect "report" sends
// its status, and "launch" starts an attempt.

// More memory may be the fix for a crash loop, so the container restarts immediately.
func TestAResizeEndsTheBackOff(t *testing.T) {
	s := runningState(t, "")
	s.restarts.streak = 5 // consecutive quick exits
	s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	p := podWithPolicy("")
	expectEffects(t, "an unrelated update", s.revise(pod.Revise{Pod: p}, noon), "")
	p = p.DeepCopy()
	p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")}
	expectEffects(t, "more memory", s.revise(pod.Revise{Pod: p}, noon), "report, launch u1.c.1")
}

// The container that was being launched has the old image, so it is replaced. The launch begins with enter, which
// announces the sandbox. In the end, the worker requests the new image with a timeout of 10 s, and withholds the report
// of the exit for 1 s (replaceOverdue).
func TestAnImageThatChangesDuringTheStartIsRequested(t *testing.T) {
	s := idleState()
	s.run(pod.Run{Pod: podWithPolicy(""), Name: "c"}, noon)
	s.imageFound(pod.ImageFound{Name: "app:1"}, noon)
	s.enter(pod.Enter{Number: 1})
	p := podWithPolicy("")
	p.Spec.Containers[0].Image = "app:2"
	s.revise(pod.Revise{Pod: p}, noon)
	s.launched(launched{id: "u1.c.0", created: true, observed: fact(0, container.Running)}, noon)
	effects := s.inspected(inspected{id: "u1.c.0", observed: fact(0, container.Exited)}, noon)
	expectEffects(t, "the old container has stopped", effects, "find app:2, wait 10s unanswered, wait 1s replaceOverdue")
}

func TestANewImageRestartsNoContainerThatMustStayStopped(t *testing.T) {
	revised := podWithPolicy(corev1.RestartPolicyNever)
	revised.Spec.Containers[0].Image = "app:2"

	s := runningState(t, corev1.RestartPolicyNever)
	s.stop(pod.Stop{Grace: time.Minute}, noon)
	expectEffects(t, "while it terminates", s.revise(pod.Revise{Pod: revised}, noon), "")
	expectEffects(t, "its exit", exit(s, 0, noon), "report")

	s = runningState(t, corev1.RestartPolicyNever)
	exit(s, 0, noon)
	expectEffects(t, "after it has completed", s.revise(pod.Revise{Pod: revised}, noon), "")
}
