//go:build integration

package member

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/internal/must"
)

// These tests run the membership layer of several nodes against a real Consul. The fixture b is in node_test.go:
// b.start starts servers, b.run a node in this process, and b.spawn one in a child process. Node a is the leader, and
// a member list is written as "a b c".
//
// b.nodeConfig without a role describes a worker. Each node registers in "cluster-1", with the machine ID
// machine-of-NAME, version v1 and the unused TLS address 127.0.0.1:1. Its registration expires after b.ttl, by default
// 5 seconds. That is also the grace period for which members are kept after an outage of Consul. write sends a commit
// to the leader, and a gate is the actor that receives other nodes' requests.

// memberHistory records every member list that a node's watchers receive, until stop is called.
type memberHistory struct {
	mu   sync.Mutex
	seen []string
	stop func()
}

func watch(m *testNode) *memberHistory {
	s := &memberHistory{}
	s.stop = m.membership.Watch(func(members []membership.Member) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.seen = append(s.seen, names(members))
	})
	return s
}

// expectOnly stops recording, and fails the test unless every member list was want.
func (s *memberHistory) expectOnly(t *testing.T, want string) {
	t.Helper()
	s.stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, got := range s.seen {
		if got != want {
			t.Errorf("the member list changed to %q, want %q", got, want)
		}
	}
	if len(s.seen) == 0 {
		t.Error("the watcher received no member list")
	}
}

// waitForRegistered waits until Consul lists exactly the nodes in want.
func (b *fixture) waitForRegistered(want string) {
	b.t.Helper()
	must.EventuallySucceed(b.t, waitTimeout, "registered with Consul: "+want, func() error {
		nodes, _, err := b.consul.registered()
		if got := strings.Join(nodes, " "); err == nil && got != want {
			err = fmt.Errorf("Consul lists %q", got)
		}
		return err
	})
}

// withEachProvider (providers_test.go) runs the test with Consul alone, with Node objects alone (b.nodes), and with
// Node objects plus Consul on b and d. A Node publishes the TLS port just below the actor port, and no version.
func TestNodesDiscoverEachOther(t *testing.T) { withEachProvider(t, testNodesDiscoverEachOther) }

func testNodesDiscoverEachOther(t *testing.T, b *fixture) {
	all := b.start("a", "b", "c")
	worker := b.run(b.nodeConfig("d"))
	b.waitForMembers("a b c d", append(all, worker)...)
	if got := strings.Join(worker.membership.Servers(), " "); got != "a b c" {
		t.Errorf("servers are %q, want a b c", got)
	}
	if b.usesConsul("d") && b.nodes != nil { // the Node objects may be quicker than Consul
		must.EventuallySucceed(t, waitTimeout, "Consul lists b", func() error { return pendingUnless(names(worker.provider.Members()) == "b d") })
	}
	for _, m := range worker.membership.Members() {
		want := membership.Member{
			Node: m.Node, Machine: "machine-of-" + m.Node, Cluster: "cluster-1", Roles: []string{membership.Server},
			Address: m.Address, TLS: "127.0.0.1:1", Version: "v1",
		}
		if m.Node == "d" {
			want.Roles = nil
		}
		if m.Node != "d" && b.nodes != nil { // the Node overrides the different TLS address in Consul
			at := netip.MustParseAddrPort(m.Address)
			want.TLS, want.Version = netip.AddrPortFrom(at.Addr(), at.Port()-1).String(), ""
		}
		if !m.Equal(want) || !strings.HasPrefix(m.Address, "127.0.0.1:") {
			t.Errorf("member is %+v, want %+v on loopback", m, want)
		}
	}
	// A node's identity resolves to that node, and those of the control tree resolve to the leader. Each entry is an
	// identity, its kind and the expected node.
	for _, id := range [][3]string{{"b", membership.Machine, "b"}, {"registry", membership.Control, "a"}, {"nodes", membership.Control, "a"}} {
		pid := worker.membership.Find(id[0], id[1])
		if want := worker.membership.Gate(id[2]); pid == nil || !pid.Equal(want) {
			t.Errorf("%v is %v, want %v", id, pid, want)
		}
	}
	if pid := worker.membership.Gate("nobody"); pid != nil {
		t.Errorf("an unknown node has the gate %v, want none", pid)
	}
	withConsul := func(nodes ...string) string {
		return strings.Join(slices.DeleteFunc(nodes, func(node string) bool { return !b.usesConsul(node) }), " ")
	}
	b.waitForRegistered(withConsul("a", "b", "c", "d"))
	if err := worker.close(); err != nil {
		t.Error(err)
	}
	b.nodes.remove(worker)
	b.waitForMembers("a b c", all...)
	b.waitForRegistered(withConsul("a", "b", "c"))
}

// longTTL keeps registrations from expiring and requests to Consul from timing out.
const longTTL = 10 * time.Minute

func TestANodeDeregistersWhenItStops(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	b.ttl = longTTL
	a := b.run(b.nodeConfig("a"))
	b.waitForRegistered("a")
	if err := a.close(); err != nil {
		t.Error(err)
	}
	b.waitForRegistered("")
}

func TestANodeStopsCleanlyBeforeItIsRegistered(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	proxy := b.consul.reverseProxy()
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/agent/service/register" {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	s := b.nodeConfig("a")
	s.Consul, s.TTL = front.URL, longTTL
	if err := b.run(s).close(); err != nil {
		t.Error(err)
	}
}

func TestKilledNodeIsRemoved(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	all := b.start("a", "b", "c")
	victim := b.spawn(b.nodeConfig("v"))
	b.waitForMembers("a b c v", all...)
	victim.kill()
	b.waitForMembers("a b c", all...)
}

// A removed node that resumes without a restart becomes a member again.
func TestFrozenNodeRejoins(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	all := b.start("a", "b", "c")
	frozen := b.spawn(b.nodeConfig("v"))
	for range 2 {
		b.waitForMembers("a b c v", all...)
		frozen.freeze()
		b.waitForMembers("a b c", all...)
		frozen.signal(syscall.SIGCONT)
	}
	b.waitForMembers("a b c v", all...)
}

// The member list is stable during a Consul outage, and follows joins and departures afterwards.
func TestMembersSurviveConsulOutage(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(c *consulServer, while func()){
		"stopped": func(c *consulServer, while func()) { c.Stop(); while(); c.Start() },
		"wiped":   func(c *consulServer, while func()) { c.Stop(); while(); c.Wipe(); c.Start() },
		"stalled": func(c *consulServer, while func()) {
			c.Signal(syscall.SIGSTOP)
			while()
			c.Signal(syscall.SIGCONT)
		},
		"restarted immediately":           func(c *consulServer, _ func()) { c.Stop(); c.Start() },
		"wiped and restarted immediately": func(c *consulServer, _ func()) { c.Stop(); c.Wipe(); c.Start() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t, startConsul(t, ""))
			b.ttl = 6 * time.Second // all nodes must register again within the TTL, while four other Consul servers run
			all := b.start("a", "b", "c", "d")
			var history []*memberHistory
			for _, m := range all {
				history = append(history, watch(m))
			}
			fail(b.consul, func() {
				for _, m := range all { // the outage continues after every node has noticed it
					must.EventuallySucceed(t, waitTimeout, "the outage is reported", func() error { return pendingUnless(m.provider.Err() != nil) })
				}
				time.Sleep(2 * b.ttl)
				write(t, all[1], "during the outage")
			})
			for _, m := range all {
				must.EventuallySucceed(t, waitTimeout, "Consul is back", m.provider.Err)
			}
			b.waitForRegistered("a b c d")
			time.Sleep(2 * b.ttl) // longer than the grace period
			for _, s := range history {
				s.expectOnly(t, "a b c d")
			}
			late := b.run(b.nodeConfig("e"))
			b.waitForMembers("a b c d e", append(all, late)...)
			if err := all[3].close(); err != nil {
				t.Error(err)
			}
			b.waitForMembers("a b c e", append(all[:3:3], late)...)
		})
	}
}

func TestNodeStartsDuringConsulOutage(t *testing.T) {
	t.Parallel()
	c := newConsul(t, "")
	b := newFixture(t, c)
	known := filepath.Join(t.TempDir(), "known.json")
	c.Start()
	all := b.start("a", "b")
	s := b.nodeConfig("c")
	s.Known = known
	first := b.run(s)
	b.waitForMembers("a b c", append(all, first)...)
	if err := first.close(); err != nil {
		t.Fatal(err)
	}
	b.waitForMembers("a b", all...)
	c.Stop()

	// The node starts with its cached members and can reach them.
	again := b.run(s)
	if got := again.nodes(); got != "a b c" {
		t.Errorf("initial members are %q, want a b c", got)
	}
	write(t, again, "without Consul")
	if again.provider.Err() == nil {
		must.EventuallySucceed(t, waitTimeout, "the outage is reported", func() error { return pendingUnless(again.provider.Err() != nil) })
	}
	if err := all[1].close(); err == nil {
		t.Error("deregistration succeeded although Consul is down")
	}
	c.Wipe()
	c.Start()
	b.waitForMembers("a c", all[0], again)
}

func TestClustersWithSameNameStaySeparate(t *testing.T) {
	t.Parallel()
	b := newFixture(t, startConsul(t, ""))
	ours := b.start("a", "b")
	s := b.nodeConfig("x")
	s.Cluster = "cluster-2"
	theirs := b.run(s)
	b.waitForRegistered("a b x")
	late := b.run(b.nodeConfig("c"))
	b.waitForMembers("a b c", append(ours, late)...)
	b.waitForMembers("x", theirs)
	members, err := consul.Find(context.Background(), consul.Config{Address: b.consul.address, Name: "test", Self: membership.Member{Machine: "new"}})
	if err != nil {
		t.Fatal(err)
	}
	clusters := map[string]int{}
	for _, m := range members {
		clusters[m.Cluster]++
	}
	if clusters["cluster-1"] != 3 || clusters["cluster-2"] != 1 {
		t.Errorf("members by cluster are %v, want 3 in cluster-1 and 1 in cluster-2", clusters)
	}
}

// Not parallel: it reads the goroutines of the whole process.
func TestShutdownLeaksNoGoroutines(t *testing.T) {
	b := newFixture(t, startConsul(t, ""))
	m := b.run(b.nodeConfig("a"))
	b.waitForRegistered("a")
	if err := m.close(); err != nil {
		t.Error(err)
	}
	b.waitForRegistered("")
	if err := m.close(); err != nil { // a second call has no effect
		t.Error(err)
	}
	must.EventuallySucceed(t, waitTimeout, "the goroutines of the provider end", func() error {
		stacks := make([]byte, 1<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		if i := strings.Index(string(stacks), "cluster/consul.(*Provider)"); i >= 0 {
			return errors.New(string(stacks[i:min(len(stacks), i+200)]))
		}
		return nil
	})
}

func TestStartFailsIfPortIsInUse(t *testing.T) {
	t.Parallel()
	b := newFixture(t, newConsul(t, ""))
	m := b.run(b.nodeConfig("a"))
	_, err := membership.Start(m.system, membership.Config{
		Name: "test", Listen: m.membership.Members()[0].Address, Provider: m.discovery, Server: m.identity.server(),
		Client: m.identity.client, Who: authenticate, Gate: "x", Leader: func() string { return "" }, Log: b.log,
	})
	if err == nil || !strings.Contains(err.Error(), "free that port") {
		t.Errorf("Start returned %v, want advice to free the port", err)
	}
}
