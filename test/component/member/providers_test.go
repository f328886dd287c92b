//go:build integration

package member

import (
	"net/netip"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

// nodeObjects is a replica with a Node object for each node of a test.
type nodeObjects struct {
	t   testing.TB
	mu  sync.Mutex
	hub *journal.Hub
}

func (n *nodeObjects) write(name string, value []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	state := n.hub.Snapshot()
	next, err := state.Apply(1, journal.Entry{
		Epoch: journal.Epoch{Incarnation: state.Incarnation(), Term: 1}, Base: state.Seq(),
		Changes: []journal.Change{{Key: api.Key{Resource: "nodes", Name: name}, Value: value}},
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.hub.Publish(next)
}

// add writes the Node of m, and lets m follow the replica. A Node publishes its agent's TLS port, and discovery expects
// actor messages on the next port, hence the -1. JournalAnnotation marks a server.
func (n *nodeObjects) add(m *testNode) {
	self, _ := m.membership.Roster().Named(m.Node)
	at := netip.MustParseAddrPort(self.Address)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: m.Node, Annotations: map[string]string{
		pki.MachineAnnotation: self.Machine, api.AddressAnnotation: netip.AddrPortFrom(at.Addr(), at.Port()-1).String(),
	}}}
	if self.Is(membership.Server) {
		node.Annotations[api.JournalAnnotation] = self.Machine
	}
	value, err := api.Encode(node)
	if err != nil {
		n.t.Fatal(err)
	}
	n.write(m.Node, value)
	go m.discovery.Follow(n.t.Context(), n.hub)
}

// remove deletes the Node of m, if the test has Node objects.
func (n *nodeObjects) remove(m *testNode) {
	if n != nil {
		n.write(m.Node, nil)
	}
}

// withEachProvider runs a test with Consul alone, with the Node objects alone, and with
// nodes of both kinds.
func withEachProvider(t *testing.T, test func(*testing.T, *fixture)) {
	t.Parallel()
	for name, c := range map[string]struct {
		nodeObjects bool
		usesConsul  func(node string) bool
	}{
		"Consul":       {false, func(string) bool { return true }},
		"Node objects": {true, func(string) bool { return false }},
		"mixed":        {true, func(node string) bool { return node[0]%2 == 0 }}, // b and d use Consul
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t, startConsul(t, ""))
			b.usesConsul = c.usesConsul
			if c.nodeObjects {
				b.nodes = &nodeObjects{t: t, hub: journal.NewHub(journal.NewState(api.Decode))}
			}
			test(t, b)
		})
	}
}

// The worker c joins the servers a and b twice, each time on a new port, and its write must get a response from the
// leader a. watch (membership_test.go) records a's member lists: at least the initial one, an arrival and a departure.
func TestANodeThatReturnsIsReached(t *testing.T) {
	withEachProvider(t, func(t *testing.T, b *fixture) {
		all := b.start("a", "b")
		history := watch(all[0])
		for range 2 {
			worker := b.run(b.nodeConfig("c"))
			b.waitForMembers("a b c", append(all, worker)...)
			write(t, worker, "by the worker")
			if err := worker.close(); err != nil {
				t.Error(err)
			}
			b.nodes.remove(worker)
			b.waitForMembers("a b", all...)
		}
		must.EventuallySucceed(t, waitTimeout, "the watcher has received both changes", func() error {
			history.mu.Lock()
			defer history.mu.Unlock()
			return pendingUnless(len(history.seen) >= 3 && history.seen[len(history.seen)-1] == "a b")
		})
	})
}
