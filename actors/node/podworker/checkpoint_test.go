package podworker

import (
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// The pod worker saves a termination's progress, so that a restarted agent neither extends the grace period nor repeats
// a signal. "save 10s [c] [d]" is the time left, the containers whose preStop hook has begun, and those that were
// signaled. stateWith (state_test.go) builds the pod worker's state from its phase and each container's role, name and
// state. The role "side" is a sidecar. "stop d 4s signaled" has d's worker stop it within 4 s, without another SIGTERM.

// Only one checkpoint is written at a time. After the restart, the unknown container x is ignored, and the sidecar
// waits for the main containers.
func TestTerminationProgressIsCheckpointed(t *testing.T) {
	s := stateWith(stopping, "side s started", "main c started", "main d started")
	s.pod.DeletionTimestamp = &metav1.Time{Time: noon}
	s.termination = termination{stoppingContainers, noon.Add(10 * time.Second)}
	s.stopEligible(noon)
	reportProgress := func(name string, hooked, signaled bool) string {
		r := reportOf("started")
		r.Hooked, r.Signaled = hooked, signaled
		return formatEffects(slices.DeleteFunc(s.containerReported(name, *r, noon), func(e effect) bool { _, ok := e.(report); return ok }))
	}
	for _, step := range []struct{ what, got, want string }{
		{"nothing was done", reportProgress("c", false, false), ""},
		{"a hook has begun", reportProgress("c", true, false), "save 10s [c] []"},
		{"a signal was sent while that is written", reportProgress("d", false, true), ""},
		{"it is written", formatEffects(s.checkpointSaved(noon)), "save 10s [c] [d]"},
		{"the second is written", formatEffects(s.checkpointSaved(noon)), ""},
		{"the same again", reportProgress("c", true, false), ""},
	} {
		if step.got != step.want {
			t.Errorf("%s: %q, want %q", step.what, step.got, step.want)
		}
	}
	// A restarted agent resumes from the checkpoint.
	next := stateWith(stopping, "side s started", "main c started", "main d started")
	next.pod.DeletionTimestamp = s.pod.DeletionTimestamp
	effects := next.checkpointLoaded(checkpointRead{end: pod.Ending{Left: 4 * time.Second, Hooked: []string{"c", "x"}, Signaled: []string{"d"}}, ok: true}, noon)
	if got, want := formatEffects(effects), "stop d 4s signaled, stop c 4s hooked, wait 4s gracePeriodExpired"; got != want {
		t.Errorf("after a restart:\n got  %s\n want %s", got, want)
	}
}

// No container is stopped before the checkpoint is loaded, even if the grace period is shortened. A grace period of
// zero becomes the minimum of 2 s.
func TestTerminationWaitsForTheCheckpoint(t *testing.T) {
	s := stateWith(stopping, "main c started")
	p := s.pod.DeepCopy()
	zero := int64(0)
	p.DeletionTimestamp, p.DeletionGracePeriodSeconds = &metav1.Time{Time: noon}, &zero
	if got := formatEffects(s.updatePod(pod.Desired{Pod: p}, noon)); got != "" {
		t.Errorf("while it is read: %s, want none", got)
	}
	if got, want := formatEffects(s.checkpointLoaded(checkpointRead{end: pod.Ending{Left: time.Minute, Signaled: []string{"c"}}, ok: true}, noon)), "stop c 2s signaled"; got != want {
		t.Errorf("after it is loaded: %q, want %q", got, want)
	}
}
