package servers_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/servers"
	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The actor keeps Raft's membership in sync with the server Nodes. It removes a member only after a grace period.

// raft is a fake Raft membership whose leader has ID 1.
type raft struct {
	servers map[string]string
	refuse  error
	calls   int
}

func (r *raft) Self() string               { return "1" }
func (r *raft) Servers() map[string]string { return maps.Clone(r.servers) }

func (r *raft) Add(_ context.Context, id, address string) error {
	r.calls++
	if r.refuse != nil {
		return r.refuse
	}
	r.servers[id] = address
	return nil
}

func (r *raft) Remove(_ context.Context, id string) error {
	r.calls++
	delete(r.servers, id)
	return nil
}

// replica is the in-memory cluster state that the actor watches. A change without a value is a deletion.
type replica struct {
	t   *testing.T
	hub *journal.Hub
}

func (r replica) write(c journal.Change) {
	r.t.Helper()
	s := r.hub.Snapshot()
	next, err := s.Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: s.Incarnation(), Term: 1}, Base: s.Seq(), Changes: []journal.Change{c}})
	if err != nil {
		r.t.Fatal(err)
	}
	r.hub.Publish(next)
}

// set stores a server's Node with its Raft ID and the address NAME:1.
func (r replica) set(name, id string) {
	r.t.Helper()
	value, err := api.Encode(&corev1.Node{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"},
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{
			api.JournalAnnotation: id, api.AddressAnnotation: name + ":1",
		}},
	})
	if err != nil {
		r.t.Fatal(err)
	}
	r.write(journal.Change{Key: api.Key{Resource: "nodes", Name: name}, Value: value})
}

func run(t *testing.T, port *raft, body func(*actortest.Kit, replica)) {
	r := replica{t, journal.NewHub(journal.NewState(api.Decode))}
	actortest.Run(t, servers.New(servers.Config{Hub: r.hub, Port: port, Kernel: mailbox.Real(), Log: slog.New(slog.DiscardHandler)}), func(k *actortest.Kit) {
		body(k, r)
	})
}

// The grace period is 10 s, so b is still a member after a second, and removed after a minute.
func TestServersFollowTheNodes(t *testing.T) {
	port := &raft{servers: map[string]string{"1": "a:1"}}
	run(t, port, func(k *actortest.Kit, r replica) {
		r.set("a", "1")
		k.Start()
		r.set("b", "2")
		r.set("c", "3")
		k.Advance(time.Millisecond)
		want := map[string]string{"1": "a:1", "2": "b:1", "3": "c:1"}
		if d := cmp.Diff(want, port.servers); d != "" {
			t.Errorf("two joined: %s", d)
		}
		r.write(journal.Change{Key: api.Key{Resource: "nodes", Name: "b"}})
		k.Advance(time.Second)
		if d := cmp.Diff(want, port.servers); d != "" {
			t.Errorf("right after a node was deleted: %s", d)
		}
		k.Advance(time.Minute)
		delete(want, "2")
		if d := cmp.Diff(want, port.servers); d != "" {
			t.Errorf("a node was deleted: %s", d)
		}
	})
}

// The calls at 0, 1, 2 and 3 s fail, and the fifth succeeds. k.Crash restarts the actor.
func TestFailedMembershipChangeIsRetried(t *testing.T) {
	port := &raft{servers: map[string]string{"1": "a:1"}, refuse: errors.New("no quorum")}
	run(t, port, func(k *actortest.Kit, r replica) {
		r.set("a", "1")
		r.set("b", "2")
		k.Start()
		k.Advance(3500 * time.Millisecond)
		if port.calls != 4 {
			t.Errorf("%d membership calls in 3.5 s, want once each second", port.calls)
		}
		port.refuse = nil
		k.Advance(time.Second)
		if port.servers["2"] != "b:1" {
			t.Errorf("not added: %v", port.servers)
		}
		k.Crash()
		k.Advance(time.Minute)
		if port.calls != 5 {
			t.Errorf("%d membership calls, want no more after a restart", port.calls)
		}
	})
}
