package removed

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// A removed server's certificate is still valid, so each node remembers the servers whose Nodes have disappeared. As
// of sequence number 10, a and b are servers and x is removed. An older or empty replica proves no removal.
func TestRemovedServersAreTracked(t *testing.T) {
	all := func(names ...string) map[string]Server {
		m := map[string]Server{}
		for _, n := range names {
			m[n] = Server{Node: "node " + n, Journal: "journal " + n}
		}
		return m
	}
	k := serverList{Sequence: 10, Servers: all("a", "b"), Removed: all("x")}
	for name, c := range map[string]struct {
		sequence              uint64
		now                   []string // the servers in the replica
		removed, newlyRemoved []string
	}{
		"nothing has happened":        {11, []string{"a", "b"}, []string{"x"}, nil},
		"one is gone":                 {11, []string{"a"}, []string{"b", "x"}, []string{"b"}},
		"one is new":                  {11, []string{"a", "b", "c"}, []string{"x"}, nil},
		"one has come back":           {11, []string{"a", "b", "x"}, nil, nil},
		"the replica is still behind": {9, nil, []string{"x"}, nil},
		"the replica is empty":        {0, nil, []string{"x"}, nil},
		"this node was removed":       {11, nil, []string{"x"}, nil}, // its replica is emptied
	} {
		t.Run(name, func(t *testing.T) {
			next, gone := k.next(c.sequence, all(c.now...))
			if got := slices.Sorted(maps.Keys(next.Removed)); !slices.Equal(got, c.removed) || !slices.Equal(gone, c.newlyRemoved) {
				t.Errorf("got removed %v and newly removed %v, want %v and %v", got, gone, c.removed, c.newlyRemoved)
			}
			for machine, was := range next.Removed {
				if was != all(machine)[machine] {
					t.Errorf("removed server %s is recorded as %+v, want its node name and Raft ID", machine, was)
				}
			}
		})
	}
}

// Servers follows a hub, the node's replica of the cluster state, and saves its findings in a file that survives a
// restart. m1 and m2 are servers, and m3 is a worker.
func TestAServerThatIsDeletedIsRefused(t *testing.T) {
	state := journal.NewState(api.Decode)
	apply := func(changes ...journal.Change) *journal.State {
		t.Helper()
		next, err := state.Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: state.Incarnation(), Term: 1}, Base: state.Seq(), Changes: changes})
		if err != nil {
			t.Fatal(err)
		}
		state = next
		return state
	}
	// write stores a Node with a machine ID. id is a server's Raft ID, and empty for a worker.
	write := func(name, machine, id string) journal.Change {
		t.Helper()
		o := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{pki.MachineAnnotation: machine}}}
		if id != "" {
			o.Annotations[api.JournalAnnotation] = id
		}
		value, err := api.Encode(o)
		if err != nil {
			t.Fatal(err)
		}
		return journal.Change{Key: api.KeyOf(o), Value: value}
	}
	removal := func(name string) journal.Change { return journal.Change{Key: api.Key{Resource: "nodes", Name: name}} }
	m2 := pki.Identity{Node: "m2", Machine: "2", Server: true}
	file := filepath.Join(t.TempDir(), "servers.json")
	open := func() *Servers {
		t.Helper()
		s, err := Open(file, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	// expectRefused checks whether m2's server certificate is refused. As a worker, m2 must always be accepted.
	expectRefused := func(s *Servers, want bool) {
		t.Helper()
		synctest.Wait()
		if err := s.Refuse(m2); errors.Is(err, rights.ErrRemoved) != want || err != nil != want {
			t.Errorf("Refuse returned %v; want ErrRemoved: %t", err, want)
		}
		node := m2
		node.Server = false
		if err := s.Refuse(node); err != nil {
			t.Errorf("a worker node: %v", err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		hub := journal.NewHub(apply(write("m1", "1", "j1"), write("m2", "2", "j2"), write("m3", "3", "")))
		s := open()
		ctx, stop := context.WithCancel(t.Context())
		go s.Follow(ctx, hub)
		expectRefused(s, false)
		hub.Publish(apply(write("m3", "33", ""))) // another host took the name
		synctest.Wait()
		for machine, want := range map[string]bool{"3": true, "33": false} {
			if err := s.Refuse(pki.Identity{Node: "m3", Machine: machine}); errors.Is(err, rights.ErrRemoved) != want {
				t.Errorf("machine %s as m3: %v; want ErrRemoved: %t", machine, err, want)
			}
		}
		hub.Publish(apply(removal("m2")))
		expectRefused(s, true)
		if id := s.Journal("2"); id != "j2" {
			t.Errorf("the removed server's Raft ID is %q, want j2", id)
		}
		hub.Publish(apply(write("m2", "2", ""))) // rejoins as a worker node
		expectRefused(s, true)
		stop()

		s = open()
		expectRefused(s, true)
		go s.Follow(t.Context(), hub)
		hub.Publish(apply(write("m2", "2", "j2"))) // back as a server
		expectRefused(s, false)
		synctest.Wait()
		expectRefused(open(), false)
	})
}
