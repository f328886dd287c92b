package link_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/between/link"
	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// The link is the actor that forwards a node's commits (writes), reads and heartbeats to the leader's gate actor,
// and returns the responses. The tests play the servers' gates and the local actor that sends the requests.
//
// Time is virtual. kit.Messages returns what a fake actor has received since the last call.

const requester = "node/pods"

// world is the environment of node n9's link, with the servers n1 to n3.
type world struct {
	t       *testing.T
	kit     *actortest.Kit
	leader  string // as known locally on n9
	servers []string
	reached func(ctx context.Context, sequence uint64) error
}

func run(t *testing.T, body func(*world)) {
	w := &world{t: t, servers: []string{"n1", "n2", "n3", "n9"}}
	w.reached = func(context.Context, uint64) error { return nil }
	kernel := mailbox.Real()
	actortest.Run(t, func() actor.Actor {
		return link.New(link.Config{
			Kernel: kernel, Node: "n9",
			Leader:  func() string { return w.leader },
			Servers: func() []string { return w.servers },
			Gate: func(node string) *actor.PID {
				if node == "lost" {
					return nil
				}
				return w.kit.PID("gate-of-" + node)
			},
			Reached: func(ctx context.Context, sequence uint64) error { return w.reached(ctx, sequence) },
		})()
	}, func(k *actortest.Kit) {
		w.kit = k
		for _, node := range []string{"n1", "n2", "n3"} {
			k.Play("gate-of-"+node, nil)
		}
		k.Play(requester, nil)
		body(w)
	})
}

func commit(id string) *command.Commit {
	return &command.Commit{ID: id, Author: command.Author{Actor: requester}, Changes: []command.Change{
		{Op: command.Delete, Key: api.Key{Resource: "pods", Namespace: "default", Name: "a"}},
	}}
}

// nextRequest returns the single new request and the node that received it.
func (w *world) nextRequest() (node string, e *messages.Envelope) {
	w.t.Helper()
	for _, n := range []string{"n1", "n2", "n3"} {
		for _, m := range w.kit.Messages("gate-of-" + n) {
			if e != nil {
				w.t.Fatalf("both %s and %s were asked", node, n)
			}
			node, e = n, m.(*messages.Envelope)
		}
	}
	return node, e
}

func (w *world) expectRequestTo(want string) *messages.Envelope {
	w.t.Helper()
	node, e := w.nextRequest()
	if e == nil || node != want {
		w.t.Fatalf("asked %q %v, want %s", node, e, want)
	}
	return e
}

// respond delivers a response from node.
func (w *world) respond(node string, e *messages.Envelope) {
	envelope.Sign(e, pki.Identity{Node: node, Server: true})
	w.kit.Tell(e)
}

// notLeader makes node redirect request id to leader, as of a Raft term.
func (w *world) notLeader(node string, id uint64, leader string, term uint64) {
	e := envelope.Unanswered(id, messages.RequestUnanswered_CAUSE_NOT_LEADER, "not the leader", leader)
	e.Epoch = envelope.EncodeEpoch(journal.Epoch{Term: term})
	w.respond(node, e)
}

func commitResponse(id uint64, m *command.Committed) *messages.Envelope {
	return envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_CHANGES_COMMITTED, id, envelope.EncodeCommitted(m))
}

// reached returns the response to a sync or a read, which carries the leader's sequence number.
func reached(id, sequence uint64) *messages.Envelope { return envelope.Reached(id, sequence) }

// reply returns the single new reply that the requester received.
func (w *world) reply() any {
	w.t.Helper()
	all := w.kit.Messages(requester)
	if len(all) != 1 {
		w.t.Fatalf("unexpectedly received %v", all)
	}
	return all[0]
}

func (w *world) expectCommitError(is func(error) bool) {
	w.t.Helper()
	m := w.reply().(*command.Committed)
	if m.Err == nil || !is(m.Err) {
		w.t.Errorf("commit %s returned the wrong error: %v", m.ID, m.Err)
	}
}

func isUnknownOutcome(err error) bool { return errors.Is(err, journal.ErrUnknownOutcome) }

func TestAHeartbeatGoesToTheLeaderAndBack(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n2"
		w.kit.TellFrom(requester, liveness.Heartbeat{Node: "n9", Number: 7})
		e := w.expectRequestTo("n2")
		if e.Kind != messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT || len(e.Body) > 0 {
			t.Errorf("sent %v, want a heartbeat without a body", e)
		}
		want := liveness.Heard{Number: 7, Epoch: journal.Epoch{Incarnation: 1, Term: 3}, Lease: time.Second}
		w.respond("n2", envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD, e.Id, envelope.EncodeHeard(want)))
		if got := w.reply(); got != want {
			t.Errorf("unexpectedly received %v, want %v", got, want)
		}
		w.kit.TellFrom(requester, liveness.Heartbeat{Node: "n9", Number: 8})
		e = w.expectRequestTo("n2")
		w.notLeader("n2", e.Id, "n3", 5)
		e = w.expectRequestTo("n3")
		w.respond("n3", envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD, e.Id, []byte{0xff}))
		w.kit.TellFrom(requester, liveness.Heartbeat{Node: "n9", Number: 9})
		w.kit.Advance(time.Minute) // no response arrives
		if got := w.kit.Messages(requester); len(got) > 0 {
			t.Errorf("got replies %v for a malformed or missing response", got)
		}
	})
}

func TestAHeartbeatFindsTheNextLeader(t *testing.T) {
	run(t, func(w *world) {
		beat := func(n uint64) { w.kit.TellFrom(requester, liveness.Heartbeat{Node: "n9", Number: n}) }
		heard := func(id uint64) *messages.Envelope {
			return envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD, id, envelope.EncodeHeard(liveness.Heard{Lease: time.Second}))
		}
		beat(1)
		node, e := w.nextRequest()
		leader := map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[node]
		w.notLeader(node, e.Id, leader, 4)
		e = w.expectRequestTo(leader)
		w.respond(leader, heard(e.Id))
		w.reply()
		beat(2)
		late := w.expectRequestTo(leader)
		beat(3) // the leader has not responded for a second
		node, e = w.nextRequest()
		if node == leader || e == nil {
			t.Fatalf("%q got the request %v, want one to a server other than the leader", node, e)
		}
		w.respond(leader, heard(late.Id))
		if got := w.reply().(liveness.Heard); got.Number != 2 {
			t.Errorf("got %+v, want the late response to heartbeat 2", got)
		}
		w.respond(node, heard(e.Id))
		if got := w.reply().(liveness.Heard); got.Number != 3 {
			t.Errorf("unexpectedly received %+v", got)
		}
	})
}

// The test sends a heartbeat every second, and the leader responds to none until the first has timed out.
func TestALateResponseToAHeartbeatIsDelivered(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n2"
		var ids []uint64
		for number := range uint64(liveness.ResponseTimeout / liveness.Every) {
			w.kit.TellFrom(requester, liveness.Heartbeat{Node: "n9", Number: number})
			ids = append(ids, w.expectRequestTo("n2").Id)
			w.kit.Advance(liveness.Every)
		}
		for _, id := range ids[:2] {
			w.respond("n2", envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD, id, envelope.EncodeHeard(liveness.Heard{Lease: time.Second})))
		}
		if got := w.reply().(liveness.Heard); got.Number != 1 {
			t.Errorf("got %+v, want the response to heartbeat 1, from whose sending the lease counts", got)
		}
		w.kit.Tell(link.Lost{Node: "n2"})
		if _, e := w.nextRequest(); e == nil || e.Id != ids[len(ids)-1] {
			t.Errorf("sent %v after the leader was lost, want only the latest heartbeat", e)
		}
	})
}

func TestACommitGoesToTheLeaderAndBack(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n2"
		w.kit.TellFrom(requester, commit("c1"))
		e := w.expectRequestTo("n2")
		got, err := envelope.DecodeCommit(e.Body)
		if err != nil || got.ID != "c1" {
			t.Fatal("want commit c1, got", got, err)
		}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a", ResourceVersion: "8"}}
		w.respond("n2", commitResponse(e.Id, &command.Committed{ID: "c1", Results: []command.Result{{Object: pod}}}))
		m := w.reply().(*command.Committed)
		if m.ID != "c1" || m.Err != nil || m.Results[0].Object.GetResourceVersion() != "8" {
			t.Errorf("got result %+v, want c1 with resourceVersion 8", m)
		}
		w.respond("n2", commitResponse(e.Id, &command.Committed{ID: "c1"})) // twice
		w.kit.Advance(time.Minute)
		if late := w.kit.Messages(requester); late != nil {
			t.Errorf("unexpectedly received %v", late)
		}
	})
}

func TestRedirectsAreFollowedAndCached(t *testing.T) {
	run(t, func(w *world) {
		w.kit.TellFrom(requester, commit("c1"))
		node, e := w.nextRequest()
		if node == "" {
			t.Fatal("no server got a request")
		}
		leader := map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[node]
		w.notLeader(node, e.Id, leader, 5)
		e = w.expectRequestTo(leader)
		w.respond(leader, commitResponse(e.Id, &command.Committed{ID: "c1"}))
		w.reply()
		w.kit.TellFrom(requester, commit("c2")) // the leader is now cached
		e = w.expectRequestTo(leader)
		w.notLeader(leader, e.Id, node, 6)
		e = w.expectRequestTo(node)
		w.respond(node, commitResponse(e.Id, &command.Committed{ID: "c2"}))
		w.reply()

		// A redirect from an older epoch is followed but not cached.
		w.kit.TellFrom(requester, commit("c3"))
		e = w.expectRequestTo(node)
		w.notLeader(node, e.Id, leader, 2)
		e = w.expectRequestTo(leader)
		w.respond(leader, commitResponse(e.Id, &command.Committed{ID: "c3"}))
		w.reply()
		w.kit.TellFrom(requester, commit("c4"))
		if second, _ := w.nextRequest(); second == "" {
			t.Error("no server got a request")
		}
	})
}

func TestNoLeader(t *testing.T) {
	run(t, func(w *world) {
		// A redirect loop must end.
		w.kit.TellFrom(requester, commit("c1"))
		hops := 0
		for node, e := w.nextRequest(); e != nil; node, e = w.nextRequest() {
			if hops++; hops > 20 {
				t.Fatal("the redirect loop did not end")
			}
			w.notLeader(node, e.Id, map[string]string{"n1": "n2", "n2": "n3", "n3": "n1"}[node], 5)
		}
		w.expectCommitError(apierrors.IsServiceUnavailable)
	})
	run(t, func(w *world) { // No server knows the leader.
		w.kit.TellFrom(requester, commit("c1"))
		asked := map[string]bool{}
		for node, e := w.nextRequest(); e != nil; node, e = w.nextRequest() {
			asked[node] = true
			w.notLeader(node, e.Id, "", 5)
		}
		w.expectCommitError(apierrors.IsServiceUnavailable)
		if len(asked) < 3 {
			t.Errorf("asked only %v", asked)
		}
	})
	for name, change := range map[string]func(*world){
		"no server is known":              func(w *world) { w.servers = nil },
		"this node is the only server":    func(w *world) { w.servers = []string{"n9"} },
		"this node has become the leader": func(w *world) { w.leader = "n9" },
		"the leader has no address yet":   func(w *world) { w.leader = "lost" },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				change(w)
				w.kit.TellFrom(requester, commit("c1"))
				w.expectCommitError(apierrors.IsServiceUnavailable)
				w.kit.TellFrom(requester, command.ReadIndex{})
				if m := w.reply().(command.IndexRead); !apierrors.IsServiceUnavailable(m.Err) {
					t.Error("want ServiceUnavailable, got", m.Err)
				}
				// A Sync has no error reply, because its sender retries.
				w.kit.TellFrom(requester, &command.Sync{})
				w.kit.Advance(time.Minute)
				if heard := w.kit.Messages(requester); heard != nil {
					t.Errorf("unexpectedly received %v", heard)
				}
			})
		})
	}
}

func TestALargeCommitGetsMoreTime(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n1"
		secret := &corev1.Secret{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a"},
			Data:       map[string][]byte{"data": make([]byte, 1<<20)},
		}
		large := commit("c1")
		large.Changes = []command.Change{{Op: command.Create, Key: api.KeyOf(secret), Object: secret}}
		w.kit.TellFrom(requester, large)
		w.expectRequestTo("n1")
		w.kit.Advance(10 * time.Second)
		if heard := w.kit.Messages(requester); heard != nil {
			t.Errorf("unexpectedly received %v", heard)
		}
		w.kit.Advance(time.Second)
		w.expectCommitError(isUnknownOutcome)
	})
}

func TestRequestsTimeOut(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n1"
		w.kit.TellFrom(requester, commit("c1"))
		e := w.expectRequestTo("n1")
		w.kit.Advance(link.DefaultTimeout - time.Millisecond)
		if heard := w.kit.Messages(requester); heard != nil {
			t.Errorf("unexpectedly received %v", heard)
		}
		w.kit.Advance(time.Millisecond)
		w.expectCommitError(isUnknownOutcome)
		w.respond("n1", commitResponse(e.Id, &command.Committed{ID: "c1"}))
		if heard := w.kit.Messages(requester); heard != nil {
			t.Errorf("unexpectedly received %v", heard)
		}
		w.kit.TellFrom(requester, command.ReadIndex{})
		w.expectRequestTo("n1")
		w.kit.Advance(link.DefaultTimeout)
		if m := w.reply().(command.IndexRead); !apierrors.IsServiceUnavailable(m.Err) {
			t.Error("want ServiceUnavailable, got", m.Err)
		}
	})
}

// A commit in flight to a lost leader may have been applied, so its outcome is unknown. A read is safe to retry.
func TestALostLeader(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n1"
		w.kit.TellFrom(requester, commit("c1"))
		w.expectRequestTo("n1")
		w.kit.Tell(link.Lost{Node: "n3"})
		if heard := w.kit.Messages(requester); heard != nil {
			t.Errorf("unexpectedly received %v", heard)
		}
		w.kit.Tell(link.Lost{Node: "n1"})
		w.expectCommitError(isUnknownOutcome)
		w.kit.TellFrom(requester, command.ReadIndex{}) // a read is retried on another server
		w.expectRequestTo("n1")
		w.kit.Tell(link.Lost{Node: "n1"})
		node, e := w.nextRequest()
		if e == nil || node == "n1" {
			t.Fatalf("retried on %q, want a server other than n1", node)
		}
		w.respond(node, reached(e.Id, 5))
		if m := w.reply().(command.IndexRead); m.Err != nil || m.Sequence != 5 {
			t.Errorf("got %+v, want sequence 5", m)
		}
	})
}

// A Sync waits for all earlier writes. The leader reports the sequence number of its last write, here 12, and the link
// replies once n9's copy of the cluster state has reached it. That takes a minute here.
func TestSyncWaitsForLocalReplica(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n1"
		w.reached = func(ctx context.Context, sequence uint64) error {
			if sequence != 12 {
				return fmt.Errorf("sequence %d", sequence)
			}
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(time.Minute):
				return nil
			}
		}
		w.kit.TellFrom(requester, &command.Sync{})
		e := w.expectRequestTo("n1")
		w.kit.TellFrom(requester, &command.Sync{}) // a retry while the first is pending
		if node, _ := w.nextRequest(); node != "" {
			t.Errorf("%s was asked twice", node)
		}
		w.respond("n1", reached(e.Id, 12))
		w.kit.Advance(59 * time.Second)
		if heard := w.kit.Messages(requester); heard != nil {
			t.Errorf("unexpectedly received %v", heard)
		}
		w.kit.Advance(time.Second)
		if _, ok := w.reply().(*command.Synced); !ok {
			t.Error("not synced")
		}
	})
}

func TestUnexpectedResponsesAreIgnored(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n1"
		w.kit.TellFrom(requester, commit("c1"))
		e := w.expectRequestTo("n1")
		w.respond("n2", commitResponse(e.Id, &command.Committed{ID: "c1"}))
		w.respond("n1", commitResponse(e.Id+1, &command.Committed{ID: "c1"}))
		worker := commitResponse(e.Id, &command.Committed{ID: "c1"}) // from a worker node with the leader's name
		envelope.Sign(worker, pki.Identity{Node: "n1"})
		w.kit.Tell(worker)
		if heard := w.kit.Messages(requester); heard != nil {
			t.Errorf("unexpectedly received %v", heard)
		}
		w.respond("n1", commitResponse(e.Id, &command.Committed{ID: "c1"}))
		w.reply()
	})
}

// A valid response has version 1 and kind 2 (CHANGES_COMMITTED). After an unreadable response, the commit may have been
// applied. After an explicit rejection (Unanswered), it was not. The loop replaces the request ID 0.
func TestBadResponsesFailTheCommit(t *testing.T) {
	for name, c := range map[string]struct {
		answer *messages.Envelope
		is     func(error) bool
	}{
		"an unknown kind":        {&messages.Envelope{Version: 1, Kind: 99, Answer: true}, isUnknownOutcome},
		"an unknown version":     {&messages.Envelope{Version: 9, Kind: 2, Answer: true}, isUnknownOutcome},
		"a malformed body":       {&messages.Envelope{Version: 1, Kind: 2, Answer: true, Body: []byte("nonsense")}, isUnknownOutcome},
		"the response to a read": {reached(0, 3), isUnknownOutcome},
		"an older leader":        {envelope.Unanswered(0, messages.RequestUnanswered_CAUSE_UNKNOWN_KIND, "kind 1", ""), apierrors.IsInternalError},
		"a busy leader":          {envelope.Unanswered(0, messages.RequestUnanswered_CAUSE_BUSY, "many", ""), apierrors.IsTooManyRequests},
		"an unavailable leader":  {envelope.Unanswered(0, messages.RequestUnanswered_CAUSE_UNAVAILABLE, "wait", ""), apierrors.IsServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(w *world) {
				w.leader = "n1"
				w.kit.TellFrom(requester, commit("c1"))
				c.answer.Id = w.expectRequestTo("n1").Id
				w.respond("n1", c.answer)
				w.expectCommitError(c.is)
			})
		})
	}
}

// The link holds at most 1024 pending requests (maxPending in state.go).
func TestPendingRequestsAreLimited(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n1"
		for i := range 1024 {
			w.kit.TellFrom(requester, commit(fmt.Sprint(i)))
		}
		w.kit.TellFrom(requester, commit("one too many"))
		w.expectCommitError(apierrors.IsTooManyRequests)
		w.kit.Messages("gate-of-n1")
		w.kit.Advance(link.DefaultTimeout)
		if heard := w.kit.Messages(requester); len(heard) != 1024 {
			t.Errorf("%d requests timed out, want 1024", len(heard))
		}
		w.kit.TellFrom(requester, commit("again"))
		w.expectRequestTo("n1")
	})
}

func TestRestartFailsCommitsWithUnknownOutcome(t *testing.T) {
	run(t, func(w *world) {
		w.leader = "n1"
		w.kit.TellFrom(requester, commit("c1"))
		before := w.expectRequestTo("n1")
		w.kit.Crash()
		w.expectCommitError(isUnknownOutcome)
		w.kit.TellFrom(requester, commit("c2"))
		w.expectRequestTo("n1")
		w.respond("n1", commitResponse(before.Id, &command.Committed{ID: "c1"})) // for a request from before the restart
		if heard := w.kit.Messages(requester); heard != nil {
			t.Errorf("unexpectedly received %v", heard)
		}
	})
}

// A follower still names n9 itself as the leader. That must not stop n9's later heartbeats.
func TestALeaderThatHasResignedFindsItsSuccessor(t *testing.T) {
	run(t, func(w *world) {
		w.kit.TellFrom(requester, liveness.Heartbeat{Node: "n9", Number: 1})
		follower, e := w.nextRequest()
		w.notLeader(follower, e.Id, "n9", 5)
		w.kit.TellFrom(requester, liveness.Heartbeat{Node: "n9", Number: 2})
		if _, e := w.nextRequest(); e == nil {
			t.Error("no server receives the next heartbeat")
		}
	})
}
