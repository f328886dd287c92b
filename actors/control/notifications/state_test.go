package notifications

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
)

// The leader checks the cluster every 20 s, and sends its problems to destinations (webhooks). A problem is reported
// after a minute, and resolved after 2 minutes of absence. Each destination's problems are stored as incidents in a
// Notifier object, so that a new leader does not repeat them.
//
// newWorld (world_test.go) takes the destinations' names. w.fail adds a problem with the text "is\nbroken", and the
// severity failure is shown as ERROR. w.undecided marks an object whose health a check cannot establish, and w.checkErr
// fails the whole check. w.expect checks the titles of a destination's new messages. Pods and namespaces are never
// stored, so their resolutions say "was deleted".

func TestNothingRunsWithoutADestination(t *testing.T) {
	w := newWorld(t)
	if w.run(time.Hour); w.checks+w.writes > 0 || !w.timer.IsZero() {
		t.Fatalf("%d checks, %d writes, timer %v", w.checks, w.writes, w.timer)
	}
	w.configure("ops", map[string]string{})
	w.run(time.Minute)
	w.store(api.KeyOf(notify.NewSecret("ops", nil)), nil)
	w.reload()
	if w.run(time.Minute); len(storedNotifiers(w.hub))+len(w.outcomes) > 0 || !w.timer.IsZero() {
		t.Error("a removed destination left its state or a timer")
	}
}

func TestLifeOfAProblem(t *testing.T) {
	w := newWorld(t, "ops")
	w.configure("pager", map[string]string{notify.KeyMinSeverity: notify.Error, notify.KeyDashboardURL: "https://troupe.test/dashboard/"})
	n1 := w.node("n1")
	// The problem is present too briefly to be reported, and absent too briefly to be resolved.
	flap := func() {
		for range 10 {
			w.fail(n1, warning)
			w.run(55 * time.Second)
			clear(w.problems)
			w.run(90 * time.Second)
		}
	}
	flap()
	w.expect("ops")

	w.fail(n1, warning)
	w.run(90 * time.Second)
	w.expect("ops", "WARNING: node n1")
	w.expect("pager")
	w.expectNoWrites(time.Hour)

	w.fail(n1, failure)
	w.run(30 * time.Second)
	w.expect("ops", "ERROR: node n1")
	if m := w.expect("pager", "ERROR: node n1")[0]; m.Text != "is broken" || m.Command != "troupe why nodes/n1" || m.Link != "https://troupe.test/dashboard/object?of=nodes/n1" {
		t.Errorf("got %+v", m)
	}

	flap()
	w.undecided[n1] = true
	w.changeLeader()
	w.expectNoWrites(time.Hour)
	clear(w.undecided)
	w.checkErr = errors.New("timeout")
	w.run(time.Hour)
	w.expect("ops")

	w.checkErr = nil
	w.run(3 * time.Minute)
	w.expect("ops", "RESOLVED: node n1")
	w.expect("pager", "RESOLVED: node n1")
}

// An error counts as resolved when only a warning has remained for 15 minutes.
func TestALastingWarningHidesNoLaterError(t *testing.T) {
	w := newWorld(t, "ops")
	n1 := w.node("n1")
	w.fail(n1, failure)
	w.run(2 * time.Minute)
	w.fail(n1, warning)
	w.run(20 * time.Minute)
	w.fail(n1, failure)
	w.run(2 * time.Minute)
	w.expect("ops", "ERROR: node n1", "RESOLVED: node n1", "WARNING: node n1", "ERROR: node n1")
}

// While the pod is undecided between crashes, its problem's duration pauses, so the periods of 30 s add up.
func TestACrashLoopCountsAcrossItsRestarts(t *testing.T) {
	w, web := newWorld(t, "ops"), pod("shop", "web")
	w.undecided[web] = true
	for range 5 {
		w.fail(web, failure)
		w.run(30 * time.Second)
		clear(w.problems)
		w.run(30 * time.Second)
	}
	clear(w.undecided)
	w.run(3 * time.Minute)
	w.expect("ops", "ERROR: pod shop/web", "RESOLVED: pod shop/web was deleted")
}

// A namespace gets at most perNamespace (10) incidents, and all objects together perClass (50). One more message
// summarizes the rest. Nodes have a separate limit.
func TestATenantCannotFloodOrDisplaceANode(t *testing.T) {
	for namespaces, want := range map[int]int{1: perNamespace + 1, 20: perClass + 1, 500: perClass + 1} {
		w := newWorld(t, "ops")
		for i := range 500 {
			w.fail(api.Key{Resource: "deployments.apps", Namespace: fmt.Sprint("team", i%namespaces), Name: fmt.Sprint(i)}, failure)
		}
		w.fail(w.node("n1"), warning)
		w.run(5 * time.Minute)
		if got := w.take("ops"); len(got) != 1+want || got[0].Object.Name != "n1" || got[want].Code != catalog.MoreProblems {
			t.Fatalf("%d namespaces: %d messages: %+v", namespaces, len(got), got)
		}
		w.changeLeader()
		w.expectNoWrites(5 * time.Minute)
		w.fail(w.node("n2"), failure)
		w.run(90 * time.Second)
		w.expect("ops", "ERROR: node n2")
		clear(w.problems)
		if w.run(10 * time.Minute); len(w.take("ops")) != want+2 || len(storedNotifiers(w.hub)[0].Spec.Incidents) > 0 {
			t.Errorf("%d namespaces: not every incident was resolved once", namespaces)
		}
	}
}

// A namespace may open 2*perNamespace incidents in an hour. Each causes a report and a resolution, and one summary
// covers the rest. The last problem of team must wait for the end of that hour.
func TestChangingProblemsAreRateLimited(t *testing.T) {
	w := newWorld(t, "ops")
	for round := range 10 {
		for i := range perNamespace {
			w.fail(pod("team", fmt.Sprint(round, "-", i)), failure)
		}
		w.run(2 * time.Minute)
		clear(w.problems)
		w.run(3 * time.Minute)
	}
	if got, want := len(w.take("ops")), 4*perNamespace+1; got != want {
		t.Errorf("%d messages, want %d", got, want)
	}
	w.fail(pod("team", "last"), failure)
	w.fail(pod("other", "web"), failure)
	w.run(20 * time.Minute)
	w.expect("ops", "ERROR: pod other/web", "ERROR: pod team/last", "RESOLVED: namespace team was deleted")
}

// Retries back off from 10 s to 5 minutes, which allows fewer than 20 in an hour. A destination is not notified of its
// own failure. After its recovery, it also gets nothing about n2, whose problem ended more than an hour before.
func TestADeadDestination(t *testing.T) {
	w := newWorld(t, "dead", "ops")
	w.respond = func(a attempt) *notify.Failure {
		return map[string]*notify.Failure{"dead": {Reason: "connection refused"}}[a.settings.Name]
	}
	w.fail(w.node("n1"), failure)
	w.fail(w.node("n2"), failure)
	w.run(90 * time.Second)
	w.expect("ops", "ERROR: node n1", "ERROR: node n2")
	if w.expectNoWrites(time.Hour); w.requests > 20 {
		t.Errorf("%d requests in an hour", w.requests)
	}
	id := "cluster/" + FailingDestinations(w.hub)[0].Reason.Name
	w.problems[id] = problem.Problem{ID: id, Object: problem.Cluster, Severity: warning}
	delete(w.problems, "nodes/n2")
	w.run(2 * time.Hour)
	w.expect("ops", "WARNING: cluster", "RESOLVED: node n2")
	w.respond = nil
	w.run(6 * time.Minute)
	if w.expect("dead", "ERROR: node n1"); len(FailingDestinations(w.hub)) > 0 {
		t.Error("the destination still counts as failing")
	}
}

func TestARejectedMessageBlocksNoOther(t *testing.T) {
	w := newWorld(t, "ops")
	w.respond = func(a attempt) *notify.Failure {
		return map[string]*notify.Failure{"n1": {Reason: "HTTP 400", Rejected: true}}[a.message.Object.Name]
	}
	w.fail(w.node("n1"), failure)
	w.run(time.Hour)
	w.fail(w.node("n2"), failure)
	w.run(90 * time.Second)
	w.expect("ops", "ERROR: node n2")
}

// KeyTest requests a test message. Neither that request nor a new leader may cut the Retry-After of an hour short.
func TestRetryAfterBindsTestsAndTheNextLeader(t *testing.T) {
	w := newWorld(t, "ops")
	w.respond = func(attempt) *notify.Failure { return &notify.Failure{Reason: "HTTP 429", RetryAfter: time.Hour} }
	w.fail(w.node("n1"), failure)
	w.run(2 * time.Minute)
	w.respond = nil
	w.changeLeader()
	w.configure("ops", map[string]string{notify.KeyTest: "1"})
	w.run(58 * time.Minute)
	w.expect("ops")
	if s := storedNotifiers(w.hub)[0].Spec; s.Test != "1" || !strings.Contains(s.TestError, "Retry-After") {
		t.Errorf("stored %+v", s)
	}
	w.run(2 * time.Minute)
	w.expect("ops", "ERROR: node n1")
}

func TestMessagesAreSentWhileWritesFail(t *testing.T) {
	w := newWorld(t, "ops")
	w.run(time.Minute)
	w.readOnly = true
	w.fail(problem.Cluster, failure)
	w.run(time.Hour)
	if m := w.expect("ops", "ERROR: cluster")[0]; m.Command != "troupe why --cluster" {
		t.Errorf("got %+v", m)
	}
	w.readOnly = false
	w.run(time.Minute)
	w.changeLeader()
	w.run(time.Hour)
	w.expect("ops")
}

// A ping destination is a dead man's switch. It gets no problems, only one ping a minute while checks succeed.
func TestPingsNeedSuccessfulChecks(t *testing.T) {
	w := newWorld(t)
	w.checkErr = errors.New("timeout")
	w.configure("alive", map[string]string{notify.KeyFormat: notify.Ping})
	w.fail(w.node("n1"), failure)
	for range 2 {
		w.run(10 * time.Minute)
		w.expect("alive")
		w.checkErr = nil
		w.run(time.Minute)
		w.expectNoWrites(9 * time.Minute)
		if got := w.take("alive"); len(got) != 10 || slices.ContainsFunc(got, func(m notify.Message) bool { return m.Type != notify.TypePing }) {
			t.Fatalf("received %+v", got)
		}
		w.checkErr = errors.New("timeout")
		w.run(30 * time.Second)
		w.take("alive")
	}
}

func TestLeaderChangesAndFailingDestinations(t *testing.T) {
	for seed := range uint64(25) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { simulate(newWorld(t, "a", "b"), rand.New(rand.NewPCG(seed, 0))) })
	}
}

// simulate changes problems, destinations and the leader at random for 45 minutes. No stored incident may be lost, and
// each change of leader may repeat at most one message per destination.
func simulate(w *world, random *rand.Rand) {
	down, leaders, stored := map[string]bool{}, 0, map[string]bool{}
	sent, repeatedBy := map[string]bool{}, map[string]int{}
	w.respond = func(a attempt) *notify.Failure {
		name := a.settings.Name
		if down[name] {
			return &notify.Failure{Reason: "down", Rejected: random.IntN(3) == 0, RetryAfter: time.Duration(random.IntN(2)) * time.Minute}
		}
		if sent[a.message.ID] {
			if repeatedBy[name]++; repeatedBy[name] > leaders {
				w.Fatalf("%s: more repetitions than the %d changes of leader", name, leaders)
			}
		}
		sent[a.message.ID] = true
		return nil
	}
	keys := []api.Key{w.node("n1"), w.node("n2"), problem.Cluster, pod("x", "1"), pod("x", "2"), pod("y", "1")}
	for range 45 * 60 { // less than keepUnreported
		key, name := keys[random.IntN(len(keys))], []string{"a", "b"}[random.IntN(2)]
		switch n := random.IntN(300); {
		case n < 4:
			w.fail(key, warning)
		case n < 6:
			w.fail(key, failure)
		case n < 12:
			delete(w.problems, key.String())
		case n < 14:
			down[name] = random.IntN(3) == 0
		case n < 45 && (w.state.writing || w.state.destinations[0].sending):
			leaders++
			w.changeLeader()
		}
		w.run(time.Second)
		for _, n := range storedNotifiers(w.hub) {
			for _, i := range n.Spec.Incidents {
				stored[(&destination{spec: n.Spec}).incidentID(i)] = true
			}
		}
	}
	clear(down)
	w.run(errorOverAfter + 10*time.Minute)
	w.expectNoWrites(5 * time.Minute)
	for _, name := range []string{"a", "b"} {
		checkReceived(w, w.received[name])
		for _, m := range w.received[name] {
			delete(stored, m.Incident)
		}
	}
	if len(stored) > 0 {
		w.Errorf("incidents were lost: %v", stored)
	}
}

// checkReceived verifies that a receiver that drops duplicates sees each incident in order, and
// ends up with exactly the current problems.
func checkReceived(w *world, received []notify.Message) {
	seen, open := map[string]bool{}, map[string]notify.Message{}
	for _, m := range received {
		object := api.Key(m.Object).String()
		switch before, isOpen := open[object]; {
		case seen[m.ID]:
		case m.Type == notify.TypeResolved && before.Incident == m.Incident:
			delete(open, object)
		case m.Type == notify.TypeProblem && (!isOpen || before.Incident == m.Incident && m.Severity == notify.Error):
			open[object] = m
		default:
			w.Fatalf("%+v follows %+v", m, before)
		}
		seen[m.ID] = true
	}
	for id, p := range w.problems {
		if m, ok := open[id]; !ok || p.Severity == failure && m.Severity != notify.Error {
			w.Errorf("the last message about %+v is %+v", p, m)
		}
	}
	if len(open) != len(w.problems) {
		w.Errorf("open at the receiver: %v, want %v", open, w.problems)
	}
}

func TestAFormerLeaderSendsNothing(t *testing.T) {
	c := Config{VerifyLeader: func(context.Context) error { return errors.New("no quorum") }}
	c.Send = func(context.Context, notify.Destination, notify.Message) *notify.Failure {
		t.Error("a request was sent")
		return nil
	}
	if !c.deliver(t.Context(), attempt{}).skipped {
		t.Error("the attempt counts as delivered")
	}
}
