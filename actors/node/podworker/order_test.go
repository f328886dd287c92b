package podworker

import (
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api"
)

// stateWith (state_test.go) builds the pod worker's state from its phase and each container's role, name and state. In
// the effects, "spawn c" starts container c's worker, "enter c" lets the container run, and "stop c 10s" stops it with
// that grace period. The role "side" is a sidecar, and "look" an ephemeral container. A "silent" worker has not
// reported yet. A container without a state has no worker yet, and a "new" one's worker is starting. "waits" is not
// running, "runs" has not passed its startup probe, and "started" has. "done", "failed" and "stopped" are final.

func TestStartOrder(t *testing.T) {
	for _, c := range []struct {
		name  string
		phase phase
		parts []string
		want  string
	}{
		{"the first of all", preparing, []string{"init a", "init b", "main c"}, "spawn a"},
		{"all main containers concurrently", preparing, []string{"main c", "main d"}, "spawn c, spawn d"},
		{"ephemeral ones whatever the others do", preparing, []string{"init a", "main c", "look e"}, "spawn a, spawn e"},
		{"workers, but no containers, before there is a sandbox", preparing, []string{"init a silent", "main c"}, ""},
		{"the first of all, in its sandbox", active, []string{"init a waits", "init b", "main c", "look e waits"}, "enter a, enter e"},
		{"none after one that runs", active, []string{"init a runs", "init b", "main c"}, "enter a"},
		{"none after one that has failed", active, []string{"init a failed", "init b", "main c"}, ""},
		{"no sidecar of a completed pod", active, []string{"side s waits", "main c done"}, ""},
		{"the next after one that is done", active, []string{"init a done", "init b", "main c"}, "spawn b"},
		{"the main ones after all are done", active, []string{"init a done", "init b done", "main c", "main d"}, "spawn c, spawn d"},
		{"none after a sidecar that has not started", active, []string{"side s runs", "init b", "main c"}, "enter s"},
		{"the next beside a sidecar that has", active, []string{"side s started", "init b", "main c"}, "enter s, spawn b"},
		{"one whose worker is still starting enters later", active, []string{"main c new", "main d waits"}, "enter d"},
		{"none while all leave their sandbox", recreating, []string{"init a waits", "main c"}, ""},
		{"none of a pod that ends", stopping, []string{"init a done", "main c"}, ""},
	} {
		s := stateWith(c.phase, c.parts...)
		if got := formatEffects(s.startEligible()); got != c.want {
			t.Errorf("%s:\n got  %s\n want %s", c.name, got, c.want)
		}
		if got := formatEffects(s.startEligible()); strings.Contains(got, "enter") {
			t.Errorf("%s: a second call repeats %s", c.name, got)
		}
	}
}

// A sidecar that exits after it has started does not block later containers.
func TestAnExitedSidecarDoesNotBlockLaterContainers(t *testing.T) {
	s := stateWith(active, "side s started", "main c")
	s.children["s"].report = reportOf("waits")
	s.markInitialized(s.children["s"])
	if got := formatEffects(s.startEligible()); got != "enter s, spawn c" || !s.initialized() {
		t.Errorf("after it had started: %s", got)
	}
}

// A pod is completed once all main containers are final or an init container has failed. mayRun means that some
// container's worker has not reported a final state.
func TestPodCompletion(t *testing.T) {
	for _, c := range []struct {
		name              string
		parts             []string
		completed, mayRun bool
	}{
		{"one that runs", []string{"main c started"}, false, true},
		{"one that starts again", []string{"main c waits"}, false, true},
		{"one of two", []string{"main c done", "main d started"}, false, true},
		{"both", []string{"main c done", "main d failed"}, true, false},
		{"an init container is done", []string{"init a done", "main c"}, false, false},
		{"an init container has failed", []string{"init a failed", "main c"}, true, false},
		{"and a sidecar runs", []string{"side s started", "init a failed", "main c"}, true, true},
		{"a sidecar beside one that has ended", []string{"side s started", "main c done"}, true, true},
		{"a sidecar that has ended does not count", []string{"side s done", "main c started"}, false, true},
		{"an ephemeral one beside one that has ended", []string{"main c done", "look e runs"}, true, true},
		{"an ephemeral one that has failed does not count", []string{"main c started", "look e failed"}, false, true},
		{"all has ended", []string{"side s stopped", "main c done", "look e done"}, true, false},
		{"a worker that has reported nothing", []string{"main c silent"}, false, true},
	} {
		s := stateWith(active, c.parts...)
		if got := s.completed(); got != c.completed {
			t.Errorf("%s: completed %v, want %v", c.name, got, c.completed)
		}
		if got := s.mayBeRunning(); got != c.mayRun {
			t.Errorf("%s: mayBeRunning %v, want %v", c.name, got, c.mayRun)
		}
	}
	for _, p := range []phase{finishing, removing, cleanedUp} {
		if stateWith(p, "main c started").mayBeRunning() {
			t.Errorf("phase %s: mayBeRunning is true", p)
		}
	}
}

// left is the rest of the grace period. A sidecar that had to wait still gets 2 s, unless its pod is at-most-once and
// was removed, because a replacement may already be starting. Stops are sent in reverse order, to every container that
// has a worker, even if it has already stopped.
func TestStopOrder(t *testing.T) {
	for _, c := range []struct {
		name  string
		parts []string
		left  time.Duration
		want  string
	}{
		{"main ones immediately", []string{"main c started", "main d waits"}, 10 * time.Second, "stop d 10s, stop c 10s"},
		{"ephemeral ones with them", []string{"main c started", "look e runs"}, 10 * time.Second, "stop e 10s, stop c 10s"},
		{"an init container immediately", []string{"init a runs", "main c"}, 10 * time.Second, "stop a 10s"},
		{"no sidecar before the main ones", []string{"side s started", "main c started"}, 10 * time.Second, "stop c 10s"},
		{"sidecars after them, the last first", []string{"side r started", "side s started", "main c stopped"}, 10 * time.Second, "stop c 10s, stop s 10s"},
		{"the first at last", []string{"side r started", "side s stopped", "main c stopped"}, 10 * time.Second, "stop c 10s, stop s 10s, stop r 10s"},
		{"no sidecar waits for an ephemeral one", []string{"side s started", "main c stopped", "look e runs"}, 10 * time.Second, "stop e 10s, stop c 10s, stop s 10s"},
		{"no sidecar waits for one that never began", []string{"side s runs", "main c"}, 10 * time.Second, "stop s 10s"},
		{"all when the time is over, and a little is left to those that waited", []string{"side s started", "main c started"}, 0, "stop c 0s, stop s 2s"},
		{"also if the main container was just killed", []string{"side s started", "main c stopped"}, 0, "stop c 0s, stop s 2s"},
	} {
		s := stateWith(stopping, c.parts...)
		s.termination = termination{stoppingContainers, noon.Add(c.left)}
		if got := formatEffects(s.stopEligible(noon)); got != c.want {
			t.Errorf("%s:\n got  %s\n want %s", c.name, got, c.want)
		}
		if got := formatEffects(s.stopEligible(noon)); got != "" {
			t.Errorf("%s: a second call repeats %s, want none", c.name, got)
		}
	}
	s := stateWith(stopping, "side s started", "main c started")
	s.termination, s.gone = termination{stoppingContainers, noon}, true
	s.pod.Annotations = map[string]string{api.AtMostOnceAnnotation: "true"}
	if got, want := formatEffects(s.stopEligible(noon)), "stop c 0s, stop s 0s"; got != want {
		t.Errorf("a removed at-most-once pod: %q, want %q", got, want)
	}
}
