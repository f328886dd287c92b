package podworker

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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

// The pod has the init containers a and b, the main container c and the ephemeral container e. "spawn c" starts the
// worker of c, and readCheckpoint is the first step of a termination.
func TestFirstStepsOfAWorker(t *testing.T) {
	const mounts = "mount, wait 1m0s mountRetry"
	inSandbox := func(name string, st container.State) pod.Found {
		return pod.Found{
			Sandbox:    &container.Sandbox{ID: "u1", Ready: true},
			Containers: []container.Container{{ID: pod.ContainerID("u1", name, 0), Name: name, State: st}},
		}
	}
	unchanged := func(*corev1.Pod) {}
	deleted := func(p *corev1.Pod) { p.DeletionTimestamp = &metav1.Time{Time: noon} }
	succeeded := func(p *corev1.Pod) { p.Status.Phase = corev1.PodSucceeded }
	for _, c := range []struct {
		name   string
		change func(*corev1.Pod)
		found  pod.Found
		want   string
	}{
		{"a new pod", unchanged, pod.Found{}, "spawn a, spawn e, " + mounts + ", runSandbox"},
		{"a running pod", unchanged, inSandbox("c", container.Running), "spawn a, spawn b, spawn c, spawn e, " + mounts},
		{"an exit behind an init container", unchanged, inSandbox("c", container.Exited), "spawn a, spawn c, spawn e, " + mounts},
		{"a container that is not in the spec", unchanged, inSandbox("x", container.Running), "spawn a, spawn e, removeContainer, " + mounts},
		{"a deleted pod that runs", deleted, inSandbox("c", container.Running), "spawn a, spawn b, spawn c, spawn e, readCheckpoint"},
		{"a deleted pod that never started", deleted, pod.Found{}, "stopChildren, report, removeSandbox"},
		{"a pod that has succeeded", succeeded, inSandbox("c", container.Exited), "stopChildren, removeSandbox"},
	} {
		keep := pod.Keep{Pod: stateWith(idle, "init a", "init b", "main c", "look e").pod, Found: c.found}
		c.change(keep.Pod)
		var s state
		expectEffects(t, c.name, s.initialize(keep, noon), c.want)
		expectEffects(t, c.name+", a second Keep", s.initialize(keep, noon), "")
	}
}

// Container IDs are PODUID.NAME.ATTEMPT. The worker may have started further attempts after its last report.
func TestARestartedContainerWorkerAdoptsTheAttemptsAroundItsLastReport(t *testing.T) {
	s := stateWith(active, "main c started")
	s.children["c"].report.Status.RestartCount = 5
	lookups := effectsOf[lookupContainers](s.childStarted("c", noon))
	if want := []string{"u1.c.4", "u1.c.5", "u1.c.6", "u1.c.7"}; len(lookups) != 1 || !slices.Equal(lookups[0].ids, want) {
		t.Errorf("got the lookups %v, want one for %v", lookups, want)
	}
	expectEffects(t, "a failed lookup", s.containersFound(lookupResult{name: "c", err: container.ErrGone}, noon), "wait 200ms lookupRetry")
	expectEffects(t, "its retry", s.containersFound(lookupResult{name: "c"}, noon), "tell c pod.Run, enter c")
	expectEffects(t, "a second result", s.containersFound(lookupResult{name: "c"}, noon), "")
}
