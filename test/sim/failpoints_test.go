package sim

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	sampleSize = flag.Int("points", 150, "failure points to sample from each script of TestFailurePoints; 0 runs all")
	onePoint   = flag.Int("point", -1, "run only this failure point of TestFailurePoints")
)

// TestFailurePoints runs each script undisturbed and records its steps. It then replays the script once per failure
// point, with the same seed, and expects the same outcome. A script (failpoints_scripts_test.go) is a sequence of
// actions on a simulated single node. A step is one event of the simulator, such as an actor's message. The outcome is
// the objects' state after each action, and the hooks and signals that each container gets.
func TestFailurePoints(t *testing.T) {
	gcPercent := debug.SetGCPercent(400)
	t.Cleanup(func() { debug.SetGCPercent(gcPercent) })
	seed := *fromSeed
	if *oneSeed != 0 {
		seed = *oneSeed
	}
	for _, s := range scripts() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			undisturbed := &replay{script: s}
			// try (run.go) returns a failure report. false skips its second run, which checks determinism.
			if report := try(t.Name(), seed, undisturbed.run, false); report != "" {
				t.Fatal(report)
			}
			points := undisturbed.steps.failurePoints()
			sample, failures := samplePoints(t, seed, len(points)), 0
			for _, i := range sample {
				disturbed := &replay{script: s, point: &points[i], undisturbed: undisturbed}
				if _, err := runSeed(seed, disturbed.run); err != nil {
					if failures++; failures <= failuresMax || testing.Verbose() {
						t.Errorf("%s: %v\n\n    go test ./test/sim -run '^%s$' -seed %d -point %d -trace", points[i], err, t.Name(), seed, i)
					}
				}
			}
			t.Logf("ran %d of %d failure points; %d changed the outcome", len(sample), len(points), failures)
		})
	}
}

// samplePoints returns the indexes of the failure points that the flags select out of n.
func samplePoints(t *testing.T, seed uint64, n int) []int {
	if *onePoint >= n {
		t.Fatalf("-point %d: the script has %d failure points", *onePoint, n)
	}
	if *onePoint >= 0 {
		return []int{*onePoint}
	}
	sample := rand.New(rand.NewPCG(seed, 0)).Perm(n)
	if *sampleSize > 0 {
		sample = sample[:min(n, *sampleSize)]
	}
	slices.Sort(sample)
	return sample
}

// wholeAgent takes the place of an actor's path in a failure point that kills the agent.
const wholeAgent = "the agent"

// failurePoint is one failure at one step of the world.
type failurePoint struct {
	step   int
	victim string // an actor's path, or wholeAgent
	before bool   // the victim panics on the step's message, which is lost; otherwise it fails after the step
	what   string // describes the step
}

func (p failurePoint) String() string {
	when := "after"
	if p.before {
		when = "before"
	}
	return fmt.Sprintf("%s fails %s step %d (%s)", p.victim, when, p.step, p.what)
}

// stepLog collects the steps of an undisturbed run.
type stepLog struct {
	messages []failurePoint // the receiver of each message
	calls    []failurePoint // the agent, after each background call; only those have effects that outlive it
	changes  []failurePoint // every live actor, at each change of an object, a container or the Service rules
}

// failurePoints fails each actor before and after each of its messages, and the agent after each call.
// After each change, it fails the agent, every actor that takes part in the script, and their supervisors.
func (l *stepLog) failurePoints() (points []failurePoint) {
	involved := map[string]bool{wholeAgent: true}
	for _, after := range l.messages {
		before := after
		before.before = true
		points = append(points, before, after)
		for p := after.victim; strings.Contains(p, "/"); p = path.Dir(p) { // a root fails with the agent
			involved[p] = true
		}
	}
	for _, p := range slices.Concat(l.changes, l.calls) {
		duplicate := slices.ContainsFunc(points, func(q failurePoint) bool { return q.step == p.step && q.victim == p.victim })
		if involved[p.victim] && !duplicate {
			points = append(points, p)
		}
	}
	return points
}

// recordSteps fills r.steps from now on.
func (r *replay) recordSteps() {
	r.host.beforeMessage = func(b *stepMailbox) {
		if victim := b.actor.Self().Id; canFail(victim) {
			r.steps.messages = append(r.steps.messages, failurePoint{step: r.w.steps + 1, victim: victim, what: fmt.Sprintf("%s handles %s", victim, messageName(b.user[0]))})
		}
	}
	r.host.afterCall = func() {
		r.steps.calls = append(r.steps.calls, failurePoint{step: r.w.steps + 1, victim: wholeAgent, what: "a call returns"})
	}
	seq := r.audit.seq
	r.w.Check(func() error {
		if r.audit.changedSince(seq) {
			r.lastChange = r.audit.last + " changes"
		}
		seq = r.audit.seq
		if r.lastChange == "" {
			return nil
		}
		victims := map[string]bool{wholeAgent: true}
		for _, tree := range r.agent.Running() {
			for _, a := range tree.Actors() {
				victims[a.Path] = true
			}
		}
		for _, victim := range slices.Sorted(maps.Keys(victims)) {
			r.steps.changes = append(r.steps.changes, failurePoint{step: r.w.steps, victim: victim, what: r.lastChange})
		}
		r.lastChange = ""
		return nil
	})
}

// canFail selects the actors of the agent's control plane and node, and excludes the test's own client.
func canFail(actorPath string) bool {
	return strings.HasPrefix(actorPath, "control/") || strings.HasPrefix(actorPath, "node/")
}

// agentDowntime is how long a killed agent stays down.
const agentDowntime = time.Second

// armFailure injects r.point's failure when the world reaches its step.
func (r *replay) armFailure() {
	p := r.point
	r.host.beforeMessage = func(b *stepMailbox) {
		if p.before && r.w.steps+1 == p.step {
			if got := b.actor.Self().Id; got != p.victim {
				r.w.Failf("the replay diverged: the step belongs to %s", got)
			}
			b.user = b.user[1:]
			r.fail(p.victim)
		}
	}
	r.w.Check(func() error {
		if !p.before && r.w.steps == p.step {
			r.fail(p.victim)
		}
		return nil
	})
}

// fail kills the agent, or makes an actor panic ahead of the messages in its mailbox.
func (r *replay) fail(victim string) {
	r.w.Note("failure point: %s", r.point)
	r.failedAt = r.w.now
	if victim == wholeAgent {
		r.kill()
		r.w.AfterFunc(agentDowntime, r.start)
		return
	}
	tree := r.agent.Machine()
	if strings.HasPrefix(victim, "control/") {
		tree = r.agent.Control()
	}
	r.host.urgent = true
	err := tree.Fail(victim)
	r.host.urgent = false
	if err != nil {
		r.w.Failf("%v", err)
	}
}
