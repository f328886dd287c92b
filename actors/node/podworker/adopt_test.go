package podworker

import (
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// These tests cover a pod worker that restarts and finds existing containers. stateWith (state_test.go) builds the
// pod worker's state from its phase and each container's role, name and state. "enter c" lets container c run.
// The role "side" is a sidecar, and "look" an ephemeral container. A "silent" worker has not reported yet.

// A container in the sandbox proves that the init containers before it have completed or, for sidecars, started. The
// result is the number of init containers before the last one found, so a running main container gives all three.
func TestCountInitialized(t *testing.T) {
	p := stateWith(idle, "init a", "side s", "init b", "main c", "look e").pod
	found := func(name string, st container.State, attempt uint32) container.Container {
		return container.Container{ID: pod.ContainerID(p.UID, name, attempt), Name: name, State: st, Attempt: attempt}
	}
	stray := found("c", container.Running, 0)
	stray.ID = "u1.stray"
	for _, c := range []struct {
		name  string
		found []container.Container
		want  int // init containers that count as initialized
	}{
		{"nothing", nil, 0},
		{"the first", []container.Container{found("a", container.Exited, 0)}, 0},
		{"the second", []container.Container{found("a", container.Exited, 0), found("s", container.Running, 0)}, 1},
		{"the third, with the others gone", []container.Container{found("b", container.Running, 2)}, 2},
		{"a main one", []container.Container{found("c", container.Running, 0)}, 3},
		{"a main one that ended: perhaps in an earlier sandbox", []container.Container{found("c", container.Exited, 0)}, 0},
		{"a main one that is not the pod's", []container.Container{stray}, 0},
		{"one that the pod does not have", []container.Container{found("x", container.Running, 0)}, 0},
		{"an ephemeral one, which says nothing", []container.Container{found("e", container.Running, 0)}, 0},
	} {
		if got := countInitialized(p, c.found); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
}

// c was found exited. Until its worker reports whether it restarts, the pod may be complete, and need no init
// containers or sidecars.
func TestAnUnevaluatedExitDelaysOnlyInitContainersAndSidecars(t *testing.T) {
	s := stateWith(active, "side s started", "main c silent", "main d waits", "look e waits")
	s.children["c"].adoptedExited = true
	if got, want := formatEffects(s.startEligible()), "enter c, enter d, enter e"; got != want {
		t.Errorf("before the report: got %q, want %q", got, want)
	}
	s.children["c"].report = reportOf("waits")
	if got, want := formatEffects(s.startEligible()), "enter s"; got != want {
		t.Errorf("after the report: got %q, want %q", got, want)
	}
	s = stateWith(active, "init a waits", "main c silent")
	s.children["c"].adoptedExited = true
	if got := formatEffects(s.startEligible()); got != "" {
		t.Errorf("with an init container: got %q, want no start", got)
	}
}

// pod.Keep initializes a worker. One that was meant for the instance before a restart may list outdated containers.
func TestKeepForAPreviousInstanceIsIgnored(t *testing.T) {
	s := state{instance: 2}
	if effects := s.initialize(pod.Keep{Instance: 1, Pod: twoContainers()}, noon); len(effects) > 0 || s.phase != idle {
		t.Fatalf("after an outdated Keep: phase %s with effects %q, want idle with none", s.phase, formatEffects(effects))
	}
	s.initialize(pod.Keep{Instance: 2, Pod: twoContainers()}, noon)
	if s.phase != preparing {
		t.Errorf("after its own Keep: phase %s, want preparing", s.phase)
	}
}
