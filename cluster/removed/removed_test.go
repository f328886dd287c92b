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
		sequence        uint64
		now             []string
		removed, goners []string
	}{
		"nothing has happened":        {11, []string{"a", "b"}, []string{"x"}, nil},
		"one is gone":                 {11, []string{"a"}, []string{"b", "x"}, []string{"b"}},
		"one is new":                  {11, []string{"a", "b", "c"}, []string{"x"}, nil},
		"one has come back":           {11, []string{"a", "b", "x"}, nil, nil},
		"the replica is still behind": {9, nil, []string{"x"}, nil},
		"the replica is empty":        {0, nil, []string{"x"}, nil},
		"this machine was removed":    {11, nil, []string{"x"}, nil}, // its replica is emptied
	} {
		t.Run(name, func(t *testing.T) {
			next, gone := k.next(c.sequence, all(c.now...))
			if got := slices.Sorted(maps.Keys(next.Removed)); !slices.Equal(got, c.removed) || !slices.Equal(gone, c.goners) {
				t.Errorf("removed %v, gone %v", got, gone)
			}
			for machine, was := range next.Removed {
				if was != all(machine)[machine] {
					t.Errorf("%s was %+v", machine, was)
				}
			}
		})
	}
}

// The test follows a real hub, and includes a restart.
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
	refused := func(s *Servers, want bool) {
		t.Helper()
		synctest.Wait()
		if err := s.Refuse(m2); errors.Is(err, rights.ErrRemoved) != want || err != nil != want {
			t.Errorf("unexpected result of Refuse: %v", err)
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
		refused(s, false)
		hub.Publish(apply(write("m3", "33", ""))) // another host took the name
		synctest.Wait()
		for machine, want := range map[string]bool{"3": true, "33": false} {
			if err := s.Refuse(pki.Identity{Node: "m3", Machine: machine}); errors.Is(err, rights.ErrRemoved) != want {
				t.Errorf("machine %s as m3: %v", machine, err)
			}
		}
		hub.Publish(apply(removal("m2")))
		refused(s, true)
		if id := s.Journal("2"); id != "j2" {
			t.Errorf("in the journal it is %q", id)
		}
		hub.Publish(apply(write("m2", "2", ""))) // rejoins as a worker node
		refused(s, true)
		stop()

		s = open()
		refused(s, true)
		go s.Follow(t.Context(), hub)
		hub.Publish(apply(write("m2", "2", "j2"))) // back as a server
		refused(s, false)
		synctest.Wait()
		refused(open(), false)
	})
}
