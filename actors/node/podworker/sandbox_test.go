package podworker

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// stateWith (state_test.go) builds the pod worker's state from its phase and each container's role, name and state.
// The effect "wait DELAY MESSAGE" sets a timer, and an epoch tells current timers from stale ones.
// The role "look" is an ephemeral container.

// A failure to build the sandbox's spec is retried like a failure to create the sandbox. The invalid host alias causes
// the error. 3 is the current epoch, and retryDelay(n) the back-off after n failures.
func TestASandboxSpecErrorIsRetried(t *testing.T) {
	p := twoContainers()
	p.Spec.HostAliases = []corev1.HostAlias{{IP: "none"}}
	s := state{pod: p, lastStatus: &p.Status, phase: preparing, epoch: 3}
	for _, want := range []time.Duration{retryDelay(1), retryDelay(2)} {
		effects := s.sandboxRetry(3)
		if len(effects) != 2 || effects[1] != effect(wait{want, sandboxRetry{3}}) {
			t.Errorf("got %v, want an Event and to wait for %v", effects, want)
		}
	}
	p.Spec.HostAliases = nil
	if effects := s.sandboxRetry(3); len(effects) != 1 || s.sandbox.phase != creating {
		t.Errorf("got %v with a valid spec, want the sandbox created", effects)
	}
}

// A sandbox that keeps breaking is re-created with backoff, until a container has run in it. The first re-creation is
// immediate, and the delay then doubles from 1 s.
func TestASandboxThatIsLostAgainAndAgain(t *testing.T) {
	s := stateWith(active, "main a waits")
	// lose has the container report its sandbox as missing, and then confirm that it has left it.
	lose := func() string {
		r := reportOf("waits")
		r.Lost = s.sandbox.generation
		s.containerReported("a", *r, noon)
		r.Left = s.sandbox.generation
		effects := s.containerReported("a", *r, noon)
		got := formatEffects(effects)
		if due, ok := effects[len(effects)-1].(wait); ok {
			got += ", " + formatEffects(s.recreateDue(due.message.(recreateDue).epoch))
		}
		s.sandboxCreated(sandboxCreated{sandbox: container.Sandbox{ID: "u1", Ready: true}}, noon)
		return got
	}
	s.volumes.mounted = true
	for _, want := range []string{"runSandbox", "wait 1s recreateDue, runSandbox", "wait 2s recreateDue, runSandbox", "wait 4s recreateDue, runSandbox"} {
		if got := lose(); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	s.containerReported("a", *reportOf("runs"), noon)
	if got := lose(); got != "runSandbox" {
		t.Errorf("after it has run: %s, want runSandbox", got)
	}
}

// An unavailable runtime is retried with backoff. The delay doubles from 200 ms to 5 s, and a success resets it.
func TestARuntimeThatDoesNotAnswer(t *testing.T) {
	s := stateWith(preparing, "main a waits")
	s.sandbox.observe(nil)
	s.volumes.mounted = true
	for _, want := range []string{"200ms", "400ms", "800ms", "1.6s", "3.2s", "5s", "5s"} {
		s.sandbox.phase = creating
		if got := formatEffects(s.sandboxCreated(sandboxCreated{err: container.ErrGone}, noon)); got != "wait "+want+" sandboxRetry" {
			t.Errorf("got %s, want to wait %s", got, want)
		}
	}
	s.sandboxCreated(sandboxCreated{sandbox: container.Sandbox{ID: "u1", Ready: true}}, noon)
	if got, want := formatEffects(s.sandboxInspected(sandboxInspected{generation: s.sandbox.generation, err: container.ErrGone}, noon)), "wait 200ms inspectRetry"; got != want {
		t.Errorf("after an answer: %q, want %q", got, want)
	}
}

// Otherwise they would count as completed in the new sandbox.
func TestInitContainersAreRemovedBeforeANewSandbox(t *testing.T) {
	s := stateWith(recreating, "init a done", "init b runs", "init x", "main c waits", "look e done")
	s.children["b"].report.Status.RestartCount = 2
	// IDs are PODUID.NAME.ATTEMPT, for the attempts around the last reported one. x never started.
	want := []string{"u1.a.0", "u1.a.1", "u1.b.1", "u1.b.2", "u1.b.3"}
	if d := cmp.Diff(want, s.initContainerIDs()); d != "" {
		t.Error(d)
	}
}

// pod.Leave stops a container. purge removes the init containers, which then run again.
func TestARestartRuleRestartsAllContainers(t *testing.T) {
	s := stateWith(active, "init a done", "main c started")
	r := reportOf("waits")
	r.All = true
	effects := s.containerReported("c", *r, noon)
	expectEffects(t, "the exit", effects, "RestartingAllContainers, tell a pod.Leave, tell c pod.Leave, report")
	for _, sent := range effectsOf[send](effects) {
		if got, want := sent.message, (pod.Leave{Number: 2, Grace: pod.MinGrace, Again: true}); got != want {
			t.Errorf("%s got %+v, want %+v", sent.name, got, want)
		}
	}
	r.All, r.Left = false, 2
	s.containerReported("a", *r, noon)
	expectEffects(t, "both have stopped", s.containerReported("c", *r, noon), "purge")
}

func TestSandboxTimersOfAnEarlierPhaseAreIgnored(t *testing.T) {
	s := stateWith(preparing, "main a waits")
	s.sandbox.observe(nil)
	epoch := s.epoch
	s.beginTermination()
	expectEffects(t, "sandboxRetry", s.sandboxRetry(epoch), "")
	expectEffects(t, "recreateDue", s.recreateDue(epoch), "")
	expectEffects(t, "inspectRetry", s.retryInspection(epoch), "")
}

func TestSandboxTimersOfAnEarlierEpochAreIgnored(t *testing.T) {
	s := stateWith(preparing, "main a waits")
	s.sandbox.observe(nil)
	epoch := s.epoch
	s.setPhase(preparing) // begins a new epoch
	expectEffects(t, "sandboxRetry", s.sandboxRetry(epoch), "")
	expectEffects(t, "recreateDue", s.recreateDue(epoch), "")
	s.setPhase(active)
	expectEffects(t, "inspectRetry", s.retryInspection(epoch), "")
}
