package gate_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/actors/between/gate"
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

// The gate is the actor that receives other nodes' requests, each in an envelope with a kind and an ID. On the
// leader, it passes commits (writes) and syncs (waits for earlier writes) to the registry, the actor that orders all
// writes. It passes heartbeats to the liveness actor, and other nodes' responses to the link actor. All three are
// fakes here.
//
// The kit runs the gate in virtual time. Play starts a fake actor, and Messages returns what that fake has received
// since the last call. A sequence is a position in the journal, the Raft datastore, and an epoch identifies a leader's
// term.

const (
	registry     = "control/registry"
	peer         = "gate-of-n2"
	link         = "cluster/link"
	livenessPath = "control/controllers/liveness"
)

const (
	commitKind = messages.EnvelopeKind_ENVELOPE_KIND_COMMIT_CHANGES
	syncKind   = messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY
	readKind   = messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX
	beatKind   = messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT
)

// world is the environment of the gate under test.
type world struct {
	t          *testing.T
	kit        *actortest.Kit
	leadership gate.Leadership
	// authorized lists the identities passed to Authorize, in order.
	authorized []pki.Identity
	read       func(context.Context) (uint64, error)
}

// run starts the gate of the leader n1, with receive as its registry, and calls body. The fake journal reports the
// sequence 17 for a sync, and 41 for a read index.
func run(t *testing.T, receive func(actor.Context), body func(*world)) {
	w := &world{t: t, leadership: gate.Leadership{Leads: true, Leader: "n1", Epoch: journal.Epoch{Incarnation: 1, Term: 4}}}
	w.read = func(context.Context) (uint64, error) { return 41, nil }
	kernel := mailbox.Real()
	actortest.Run(t, func() actor.Actor {
		pidOf := func(path string) func() *actor.PID { return func() *actor.PID { return w.kit.PID(path) } }
		return gate.New(gate.Config{
			Kernel: kernel, Log: w.kit.Log(), Registry: pidOf(registry), Liveness: pidOf(livenessPath), Link: pidOf(link),
			Leadership: func() gate.Leadership { return w.leadership },
			Authorize: func(who pki.Identity, changes ...command.Change) error {
				w.authorized = append(w.authorized, who)
				for _, c := range changes {
					if c.Key.Resource != "pods" {
						return errors.New(who.Node + " writes pods alone")
					}
				}
				return nil
			},
			ReadIndex: func(ctx context.Context) (uint64, error) { return w.read(ctx) },
			Sequence:  func() uint64 { return 17 },
			Gate: func(node string) *actor.PID {
				if node == "stranger" {
					return nil
				}
				return w.kit.PID(peer)
			},
		})()
	}, func(k *actortest.Kit) {
		w.kit = k
		k.Play(peer, nil)
		k.Play(link, nil)
		k.Play(registry, receive)
		k.Play(livenessPath, nil)
		body(w)
	})
}

// n2 is a worker node.
var n2 = pki.Identity{Cluster: "c", Node: "n2", Machine: "machine2"}

// send delivers a request from n2 to the gate. id is an arbitrary request ID, which the response repeats.
func (w *world) send(kind messages.EnvelopeKind, id uint64, body []byte) {
	w.sendAs(n2, kind, id, body)
}

func (w *world) sendAs(who pki.Identity, kind messages.EnvelopeKind, id uint64, body []byte) {
	e := envelope.Request(kind, id, body)
	envelope.Sign(e, who)
	w.kit.Tell(e)
}

// response returns the single response that n2 received.
func (w *world) response() *messages.Envelope {
	w.t.Helper()
	heard := w.kit.Messages(peer)
	if len(heard) != 1 {
		w.t.Fatalf("n2 unexpectedly received %v", heard)
	}
	e := heard[0].(*messages.Envelope)
	if !e.Answer || e.Version != envelope.Version || envelope.Epoch(e) != w.leadership.Epoch {
		w.t.Errorf("n2 unexpectedly received %v", e)
	}
	return e
}

// committed decodes the response as the result of a commit.
func (w *world) committed() *command.Committed {
	w.t.Helper()
	e := w.response()
	m, err := envelope.DecodeCommitted(e.Body)
	if err != nil || e.Kind != messages.EnvelopeKind_ENVELOPE_KIND_CHANGES_COMMITTED {
		w.t.Fatalf("n2 unexpectedly received %v: %v", e, err)
	}
	return m
}

// expectRejection checks that the response is an error with the cause, and that its text contains reason.
func (w *world) expectRejection(cause messages.RequestUnanswered_Cause, reason string) *messages.RequestUnanswered {
	w.t.Helper()
	e := w.response()
	m, err := envelope.DecodeUnanswered(e.Body)
	if err != nil || e.Kind != messages.EnvelopeKind_ENVELOPE_KIND_REQUEST_UNANSWERED || m.Cause != cause || !strings.Contains(m.Reason, reason) {
		w.t.Errorf("n2 unexpectedly received %v %v: %v", e, m, err)
	}
	return m
}

// deleteCommit encodes a commit that deletes one object. The fake authorizer allows only pods.
func deleteCommit(t *testing.T, id, resource string) []byte {
	t.Helper()
	data, err := envelope.EncodeCommit(&command.Commit{ID: id, Author: command.Author{User: "somebody", Actor: "node/pods"}, Changes: []command.Change{
		{Op: command.Delete, Key: api.Key{Resource: resource, Namespace: "default", Name: "a"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// acceptAll is a registry that accepts every commit.
func acceptAll(ctx actor.Context) {
	m := ctx.Message().(*command.Commit)
	ctx.Respond(&command.Committed{ID: m.ID, Results: make([]command.Result, len(m.Changes))})
}

func TestLeaderServesCommitsSyncsAndReads(t *testing.T) {
	run(t, acceptAll, func(w *world) {
		w.send(commitKind, 5, deleteCommit(t, "c1", "pods"))
		if m := w.committed(); m.ID != "c1" || m.Err != nil || len(m.Results) != 1 {
			t.Errorf("got result %+v, want one success for c1", m)
		}
		w.send(syncKind, 6, nil)
		if e := w.response(); e.Id != 6 || sequence(t, e) != 17 {
			t.Errorf("got sync response %v, want ID 6 and sequence 17", e)
		}
		w.send(readKind, 7, nil)
		if e := w.response(); e.Id != 7 || sequence(t, e) != 41 {
			t.Errorf("got read index response %v, want ID 7 and sequence 41", e)
		}
		w.kit.Advance(time.Minute)
		if late := w.kit.Messages(peer); late != nil {
			t.Errorf("unexpectedly received later: %v", late)
		}
	})
}

func sequence(t *testing.T, e *messages.Envelope) uint64 {
	t.Helper()
	n, err := envelope.DecodeReached(e.Body)
	if err != nil || e.Kind != messages.EnvelopeKind_ENVELOPE_KIND_SEQUENCE_REACHED {
		t.Fatal("want a SequenceReached response, got", e, err)
	}
	return n
}

func TestFollowerRedirectsToLeader(t *testing.T) {
	run(t, acceptAll, func(w *world) {
		w.leadership = gate.Leadership{Leader: "n3", Epoch: journal.Epoch{Incarnation: 1, Term: 5}}
		for _, kind := range []messages.EnvelopeKind{commitKind, syncKind, readKind} {
			w.send(kind, 5, nil)
			if m := w.expectRejection(messages.RequestUnanswered_CAUSE_NOT_LEADER, "the leader is n3"); m.Leader != "n3" {
				t.Error("want a redirect to n3, got", m)
			}
		}
		w.leadership.Leader = ""
		w.send(syncKind, 5, nil)
		w.expectRejection(messages.RequestUnanswered_CAUSE_NOT_LEADER, "no leader is known")
		if heard := w.kit.Messages(registry); heard != nil {
			t.Errorf("the registry unexpectedly received %v", heard)
		}
	})
}

func TestUnsupportedRequestsGetAnError(t *testing.T) {
	run(t, acceptAll, func(w *world) {
		w.send(99, 5, []byte("of tomorrow"))
		w.expectRejection(messages.RequestUnanswered_CAUSE_UNKNOWN_KIND, "kind 99")
		w.kit.Tell(&messages.Envelope{Version: 7, Kind: commitKind, Id: 6, Node: "n2"})
		w.expectRejection(messages.RequestUnanswered_CAUSE_UNKNOWN_VERSION, "version 7")
		w.send(commitKind, 7, []byte("nonsense"))
		w.expectRejection(messages.RequestUnanswered_CAUSE_MALFORMED, "decode")
		// A response of any kind or version goes to the link and gets no reply.
		w.kit.Tell(&messages.Envelope{Version: 7, Kind: 99, Id: 8, Node: "n2", Answer: true})
		if heard := w.kit.Messages(link); len(heard) != 1 || w.kit.Messages(peer) != nil {
			t.Errorf("link unexpectedly received %v", heard)
		}
		// The response to an unknown node is dropped.
		w.kit.Tell(&messages.Envelope{Version: 1, Kind: 99, Id: 9, Node: "stranger"})
	})
}

func TestUnauthorizedCommitIsForbidden(t *testing.T) {
	run(t, acceptAll, func(w *world) {
		w.send(commitKind, 5, deleteCommit(t, "c1", "services"))
		if m := w.committed(); !apierrors.IsForbidden(m.Err) || !strings.Contains(m.Err.Error(), "n2 writes pods alone") {
			t.Error("want Forbidden, got", m.Err)
		}
		if heard := w.kit.Messages(registry); heard != nil {
			t.Errorf("the registry unexpectedly received %v", heard)
		}
	})
}

func TestDuplicateCommitIsSubmittedOnce(t *testing.T) {
	var senders []*actor.PID
	run(t, func(ctx actor.Context) { senders = append(senders, ctx.Sender()) }, func(w *world) {
		w.send(commitKind, 5, deleteCommit(t, "c1", "pods"))
		w.send(commitKind, 6, deleteCommit(t, "c1", "pods"))
		if len(senders) != 1 {
			t.Fatalf("the registry got %d commits, want 1", len(senders))
		}
		w.kit.Root().Send(senders[0], &command.Committed{ID: "machine2 c1", Err: journal.ErrUnknownOutcome})
		w.kit.Advance(0)
		heard := w.kit.Messages(peer)
		if len(heard) != 2 || heard[0].(*messages.Envelope).Id != 5 || heard[1].(*messages.Envelope).Id != 6 {
			t.Errorf("n2 unexpectedly received %v", heard)
		}
		w.send(commitKind, 7, deleteCommit(t, "c1", "pods")) // after the response, a retry is a new request
		if len(senders) != 2 {
			t.Errorf("the registry got %d commits, want 2", len(senders))
		}
	})
}

func TestCommitIsAuthorizedWithFullIdentity(t *testing.T) {
	run(t, acceptAll, func(w *world) {
		w.send(commitKind, 5, deleteCommit(t, "c1", "pods"))
		w.sendAs(pki.Identity{Cluster: "c", Node: "n2", Machine: "another"}, commitKind, 6, deleteCommit(t, "c2", "pods"))
		w.sendAs(pki.Identity{Cluster: "c", Node: "n3", Machine: "machine3", Server: true}, commitKind, 7, deleteCommit(t, "c3", "pods"))
		want := []pki.Identity{n2, {Cluster: "c", Node: "n2", Machine: "another"}, {Cluster: "c", Node: "n3", Machine: "machine3", Server: true}}
		if !reflect.DeepEqual(w.authorized, want) {
			t.Errorf("Authorize was called for %+v", w.authorized)
		}
	})
}

// The registry deduplicates commits by ID. A worker's IDs get its machine ID as a prefix, so they cannot collide
// with another node's. Servers share their IDs, so a client can retry through another server.
func TestCommitIDsAreScopedPerWorker(t *testing.T) {
	var ids []string
	var senders []*actor.PID
	run(t, func(ctx actor.Context) {
		ids, senders = append(ids, ctx.Message().(*command.Commit).ID), append(senders, ctx.Sender())
	}, func(w *world) {
		server := func(node string) pki.Identity { return pki.Identity{Node: node, Machine: "of " + node, Server: true} }
		body := deleteCommit(t, "c1", "pods")
		w.send(commitKind, 5, body)
		w.sendAs(pki.Identity{Node: "n2", Machine: "another"}, commitKind, 6, body)
		w.sendAs(server("n3"), commitKind, 7, body) // a client's commit through n3
		w.sendAs(server("n4"), commitKind, 8, body) // and its retry through n4
		if want := []string{"machine2 c1", "another c1", "c1"}; !slices.Equal(ids, want) {
			t.Fatalf("the registry unexpectedly received %q, want %q", ids, want)
		}
		w.kit.Root().Send(senders[0], &command.Committed{ID: ids[0], Results: make([]command.Result, 1)})
		w.kit.Advance(0)
		if m := w.committed(); m.ID != "c1" { // the original ID, and only this requester gets a response
			t.Errorf("got the result %+v, want the ID c1", m)
		}
	})
}

func TestWorkerCannotActForAUser(t *testing.T) {
	var authors []command.Author
	run(t, func(ctx actor.Context) { authors = append(authors, ctx.Message().(*command.Commit).Author) }, func(w *world) {
		w.send(commitKind, 5, deleteCommit(t, "c1", "pods"))
		w.sendAs(pki.Identity{Node: "n3", Machine: "machine3", Server: true}, commitKind, 6, deleteCommit(t, "c2", "pods"))
		want := []command.Author{{Actor: "node/pods", Node: "n2"}, {User: "somebody", Actor: "node/pods", Node: "n3"}} // a server may act for a user
		if !slices.Equal(authors, want) {
			t.Errorf("the registry got the authors %+v, want %+v", authors, want)
		}
	})
}

// A DeadLetterResponse means that the registry has stopped. It may already have written the commit.
func TestStoppedRegistryFailsPendingRequests(t *testing.T) {
	run(t, func(actor.Context) {}, func(w *world) {
		w.send(commitKind, 5, deleteCommit(t, "c1", "pods"))
		w.kit.Tell(&actor.DeadLetterResponse{})
		if m := w.committed(); !errors.Is(m.Err, journal.ErrUnknownOutcome) {
			t.Error("want ErrUnknownOutcome, got", m.Err)
		}
		w.send(syncKind, 6, nil)
		w.kit.Tell(&actor.DeadLetterResponse{})
		w.expectRejection(messages.RequestUnanswered_CAUSE_UNAVAILABLE, "write actor stopped")
	})
}

func TestHeartbeatResponseReachesSender(t *testing.T) {
	run(t, func(actor.Context) {}, func(w *world) {
		beats := func() (numbers []uint64) {
			for _, m := range w.kit.Messages(livenessPath) {
				b := m.(liveness.Heartbeat)
				if b.Node != "n2" || !b.Answer.Equal(w.kit.PID(actortest.Path)) {
					t.Errorf("heartbeat forwarded for node %s with reply address %v", b.Node, b.Answer)
				}
				numbers = append(numbers, b.Number)
			}
			return numbers
		}
		w.send(beatKind, 5, nil)
		w.send(beatKind, 6, nil)
		numbers := beats()
		if len(numbers) != 2 {
			t.Fatalf("forwarded heartbeats %v, want two", numbers)
		}
		w.kit.Tell(liveness.Heard{Number: numbers[0], Lease: time.Second}) // an older one
		if e := w.response(); e.Id != 5 {
			t.Errorf("got %v, want the late response to request 5", e)
		}
		w.kit.Tell(liveness.Heard{Number: numbers[1], Epoch: w.leadership.Epoch, Lease: 3 * time.Second})
		e := w.response()
		// The body has no heartbeat number. DecodeHeard fills in the caller's, here 9.
		heard, err := envelope.DecodeHeard(e.Body, 9)
		if err != nil || e.Id != 6 || e.Kind != messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD ||
			heard != (liveness.Heard{Number: 9, Epoch: w.leadership.Epoch, Lease: 3 * time.Second}) {
			t.Errorf("got %v (%v, %v), want a 3s lease for request 6", e, heard, err)
		}
		w.leadership = gate.Leadership{Leader: "n3"}
		w.send(beatKind, 8, nil)
		if m := w.expectRejection(messages.RequestUnanswered_CAUSE_NOT_LEADER, "n3"); m.Leader != "n3" {
			t.Errorf("got a redirect to %s, want n3", m.Leader)
		}
	})
}

// The gate keeps a node's last ten heartbeats, until one of them or a later one has its response.
func TestPendingHeartbeatsAreLimited(t *testing.T) {
	run(t, func(actor.Context) {}, func(w *world) {
		for id := range uint64(11) {
			w.send(beatKind, id, nil)
		}
		forwarded := w.kit.Messages(livenessPath)
		for _, c := range []struct{ id, responses int }{{0, 0}, {1, 1}, {5, 1}, {4, 0}, {5, 0}, {10, 1}} {
			w.kit.Tell(liveness.Heard{Number: forwarded[c.id].(liveness.Heartbeat).Number, Lease: time.Second})
			if got := w.kit.Messages(peer); len(got) != c.responses {
				t.Errorf("heartbeat %d got the responses %v, want %d", c.id, got, c.responses)
			}
		}
	})
}

// A worker may have 100 pending requests. A server forwards for API clients, so it may have 1024. The registry never
// responds here, and the gate forgets a request after 10 s.
func TestPendingRequestsAreLimitedPerNode(t *testing.T) {
	for limit, who := range map[uint64]pki.Identity{
		100:  n2, // the registry queues 1024, shared with other writers
		1024: {Cluster: "c", Node: "n3", Machine: "machine3", Server: true},
	} {
		run(t, func(actor.Context) {}, func(w *world) {
			body := deleteCommit(t, "c1", "pods")
			for id := range limit {
				w.sendAs(who, commitKind, id+1, body)
			}
			w.sendAs(who, commitKind, 5000, body)
			w.expectRejection(messages.RequestUnanswered_CAUSE_BUSY, fmt.Sprint(limit, " requests"))
			w.kit.Advance(11 * time.Second) // the pending requests time out
			w.sendAs(who, commitKind, 5001, body)
			if heard := w.kit.Messages(peer); heard != nil {
				t.Errorf("%s unexpectedly received %v", who, heard)
			}
		})
	}
}

func TestReadIndexFailsWithoutLeadership(t *testing.T) {
	run(t, acceptAll, func(w *world) {
		w.read = func(context.Context) (uint64, error) { return 0, journal.ErrNotLeader }
		w.send(readKind, 5, nil)
		w.expectRejection(messages.RequestUnanswered_CAUSE_UNAVAILABLE, "not the leader")
	})
}

func TestRestartDropsPendingRequests(t *testing.T) {
	run(t, func(actor.Context) {}, func(w *world) {
		w.send(commitKind, 5, deleteCommit(t, "c1", "pods"))
		w.kit.Crash()
		w.kit.Tell(&command.Committed{ID: "c1"})
		if heard := w.kit.Messages(peer); heard != nil {
			t.Errorf("n2 unexpectedly received %v", heard)
		}
	})
}
