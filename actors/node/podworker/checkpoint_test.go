package podworker

import (
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

func TestTerminationProgressIsCheckpointed(t *testing.T) {
	s := scene(stopping, "side s started", "main c started", "main d started")
	s.pod.DeletionTimestamp = &metav1.Time{Time: noon}
	s.termination = termination{stoppingContainers, noon.Add(10 * time.Second)}
	s.stopEligible(noon)
	tell := func(name string, hooked, signaled bool) string {
		r := reportOf("started")
		r.Hooked, r.Signaled = hooked, signaled
		return line(slices.DeleteFunc(s.containerReported(name, *r, noon), func(e effect) bool { _, ok := e.(report); return ok }))
	}
	for _, step := range []struct{ what, got, want string }{
		{"nothing was done", tell("c", false, false), ""},
		{"a hook has begun", tell("c", true, false), "save 10s [c] []"},
		{"a signal was heard while that is written", tell("d", false, true), ""},
		{"it is written", line(s.checkpointSaved(noon)), "save 10s [c] [d]"},
		{"and that", line(s.checkpointSaved(noon)), ""},
		{"the same again", tell("c", true, false), ""},
	} {
		if step.got != step.want {
			t.Errorf("%s: %q, want %q", step.what, step.got, step.want)
		}
	}
	// A restarted agent resumes from the checkpoint.
	next := scene(stopping, "side s started", "main c started", "main d started")
	next.pod.DeletionTimestamp = s.pod.DeletionTimestamp
	todo := next.checkpointLoaded(checkpointRead{end: pod.Ending{Left: 4 * time.Second, Hooked: []string{"c", "x"}, Signaled: []string{"d"}}, ok: true}, noon)
	if got, want := line(todo), "stop d 4s signaled, stop c 4s hooked, wait 4s gracePeriodExpired"; got != want {
		t.Errorf("in another life:\n got  %s\n want %s", got, want)
	}
}

// No container is stopped before the checkpoint is loaded, even if the grace period is shortened.
func TestTerminationWaitsForTheCheckpoint(t *testing.T) {
	s := scene(stopping, "main c started")
	p := s.pod.DeepCopy()
	zero := int64(0)
	p.DeletionTimestamp, p.DeletionGracePeriodSeconds = &metav1.Time{Time: noon}, &zero
	if got := line(s.updatePod(pod.Desired{Pod: p}, noon)); got != "" {
		t.Errorf("while it is read: %s", got)
	}
	if got := line(s.checkpointLoaded(checkpointRead{end: pod.Ending{Left: time.Minute, Signaled: []string{"c"}}, ok: true}, noon)); got != "stop c 2s signaled" {
		t.Errorf("when it is: %s", got)
	}
}
