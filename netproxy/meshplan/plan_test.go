package meshplan_test

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
)

// A Plan chooses a node's WireGuard path to each other node: direct, or through a relay. These tests run the plans in
// a simulated network (sim_test.go). add takes a node's name, its NAT site ("" for a public host) and whether it is a
// server. A nil plan is a stopped agent, and off is a powered-off node. cut holds the pairs of nodes that cannot
// exchange packets, and device is a node's table of WireGuard peers.

// failover is the longest interruption of a path that has an alternative, in virtual time.
const failover = 10 * time.Second

type sites struct {
	*world
	a, b, home, home2, office *node
}

// newSites returns two public servers and three workers behind two NATs, with all paths established. home and home2
// share a LAN. Nodes behind different NATs need a relay, and prefer a to b.
func newSites(seed uint64) sites {
	w := newWorld(seed)
	s := sites{w, w.add("a", "", true), w.add("b", "", true), w.add("home", "home", false), w.add("home2", "home", false), w.add("office", "office", false)}
	w.run(failover, nil)
	return s
}

// wantPath checks that the path in both directions is "direct", "via RELAY" or "down", and that packets agree.
func (w *world) wantPath(t *testing.T, a, b *node, path string) {
	t.Helper()
	if there, back := w.path(a, b), w.path(b, a); there != path || back != path || w.connected(a, b) != (path != "down") {
		t.Errorf("%s to %s is %s and back %s, connected: %t; want %s", a.Node, b.Node, there, back, w.connected(a, b), path)
	}
}

func TestPaths(t *testing.T) {
	s := newSites(1)
	s.wantPath(t, s.a, s.b, "direct")
	s.wantPath(t, s.home, s.b, "direct")
	s.wantPath(t, s.home, s.home2, "direct")
	s.wantPath(t, s.home, s.office, "via a") // both have 192.168.1.2
	s.wantPath(t, s.home2, s.office, "via a")
	// Nearby lists the servers that a node reaches over a private network.
	if nearby := s.home.plan.Nearby(); len(nearby) > 0 {
		t.Errorf("public servers count as nearby: %v", nearby)
	}
	server := s.add("server", "home", true)
	s.run(failover, nil)
	if home, office := s.home.plan.Nearby(), s.office.plan.Nearby(); !slices.Equal(home, []string{server.Node}) || len(office) > 0 {
		t.Errorf("nearby servers are %v at home and %v in the office", home, office)
	}
}

func TestFailover(t *testing.T) {
	for name, fault := range map[string]func(sites){
		"the relay dies":               func(s sites) { s.a.off = true },
		"only one end loses the relay": func(s sites) { s.cut[pair(s.office, s.a)] = true },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSites(2)
			fault(s)
			s.run(failover, nil)
			s.wantPath(t, s.home, s.office, "via b")
			clear(s.cut)
			s.reboot(s.a)
			s.run(failover, nil)
			s.wantPath(t, s.home, s.office, "via a")
		})
	}
}

func TestANATChangesItsAddress(t *testing.T) {
	s := newSites(3)
	s.office.public = netip.MustParseAddr("198.51.100.9")
	s.run(2*time.Second, nil)
	s.wantPath(t, s.home, s.office, "via a")
}

// A worker that is labelled as a relay is preferred even to a running server.
func TestOnlyServersAndLabelledWorkersRelay(t *testing.T) {
	s := newSites(4)
	worker := s.add("worker", "", false)
	s.a.off, s.b.off = true, true
	s.run(failover, nil)
	s.wantPath(t, s.home, s.office, "down")
	worker.Relay = true
	s.update()
	s.reboot(s.a)
	s.run(failover, nil)
	s.wantPath(t, s.home, s.office, "via worker")
}

func TestAnAgentRestartLosesNoPacket(t *testing.T) {
	s := newSites(5)
	check := func() {
		for i, a := range s.nodes {
			for _, b := range s.nodes[:i] {
				if !s.connected(a, b) {
					t.Fatalf("%s and %s are not connected", a.Node, b.Node)
				}
			}
		}
	}
	for _, n := range s.nodes {
		n.plan = nil
		s.run(20*time.Second, check)
		s.restartAgent(n)
		s.run(20*time.Second, check)
	}
}

// The network drops 20% of all packets. changes counts the updates to a node's WireGuard peers.
func TestLossChangesNoPath(t *testing.T) {
	s := newSites(6)
	s.loss, s.a.changes = 0.2, 0
	s.run(10*time.Minute, nil)
	if s.a.changes > 0 {
		t.Errorf("a server changed its peers %d times", s.a.changes)
	}
}

// dropsLarge simulates an MTU black hole. The first path of home is the one to a.
func TestTheLossOfLargePacketsIsNoticed(t *testing.T) {
	s := newSites(9)
	expect := func(what string, want bool) {
		t.Helper()
		s.run(time.Minute, nil)
		if got := s.home.plan.Paths(s.now)[0].LosesLarge; got != want {
			t.Errorf("%s: unexpected LosesLarge %t", what, got)
		}
	}
	s.a.plan = nil
	expect("while the peer's agent is down", false)
	s.restartAgent(s.a)
	s.dropsLarge = true
	expect("behind a black hole", true)
	s.dropsLarge = false
	expect("afterwards", false)
}

func TestADeletedNodeLosesItsKeyAndAddresses(t *testing.T) {
	s := newSites(7)
	s.nodes = slices.DeleteFunc(s.nodes, func(n *node) bool { return n == s.office })
	s.update()
	s.run(5*time.Second, nil)
	for _, n := range s.nodes {
		for key, peer := range n.device {
			if key == s.office.PublicKey || slices.Contains(peer.Allowed, s.office.Pods) {
				t.Errorf("%s still has the key or the addresses", n.Node)
			}
		}
	}
	s.wantPath(t, s.home, s.a, "direct")
}

// A guest is a joining node. It can complete a handshake, but cannot send traffic. It expires after 30 s.
func TestAGuestHasNoAddressAndExpires(t *testing.T) {
	s, guest := newSites(8), mesh.Key{99}
	s.a.plan.AddGuest(s.now, guest)
	s.run(2*time.Second, nil)
	if peer, ok := s.a.device[guest]; !ok || len(peer.Allowed) > 0 {
		t.Errorf("the guest is %+v, %t; want a peer without allowed IPs", peer, ok)
	}
	s.run(time.Minute, nil)
	if _, ok := s.a.device[guest]; ok {
		t.Error("the guest did not expire")
	}
}

// The endpoints to try for a peer depend on this node's own network, the map's key. A shared subnet comes first. Pod
// addresses, this node's own address and the other IP family are omitted.
func TestCandidates(t *testing.T) {
	networks := func(all ...string) (prefixes []netip.Prefix) {
		for _, text := range all {
			prefixes = append(prefixes, netip.MustParsePrefix(text))
		}
		return prefixes
	}
	peer := mesh.Peer{Node: "b", Pods: netip.MustParsePrefix("10.244.1.0/24"), Announcement: mesh.Announcement{
		PublicKey: mesh.Key{2}, Port: 51820, Endpoints: []string{"b.example.org:4500", "10.244.1.1"}, Networks: networks("10.1.0.5/16", "2001:db8:1::5/64", "192.168.1.3/24"),
	}}
	for own, want := range map[string]string{
		"192.168.1.2/24":   "[192.168.1.3:51820 198.51.100.1:4500 10.1.0.5:51820]",
		"192.168.1.3/24":   "[198.51.100.1:4500 10.1.0.5:51820]",
		"2001:db8:2::1/64": "[[2001:db8:1::5]:51820]",
	} {
		p := meshplan.New()
		p.Update(time.Time{}, mesh.Peer{Node: "a", Pods: netip.MustParsePrefix("10.244.0.0/24"), Announcement: mesh.Announcement{Networks: networks(own)}}, []mesh.Peer{peer}, nil)
		p.Resolved(p.Names()[0], []netip.Addr{netip.MustParseAddr("198.51.100.1")})
		if got := fmt.Sprint(p.Paths(time.Time{})[0].Candidates); got != want {
			t.Errorf("from %s: %s, want %s", own, got, want)
		}
	}
}

// After any faults, two nodes are connected if they have a link or share a server that has one to both.
func TestRandomFaults(t *testing.T) {
	for seed := range uint64(60) {
		s := newSites(seed)
		s.add("c", "office", true)
		pick := func() *node { return s.nodes[s.rand.IntN(len(s.nodes))] }
		for range 12 {
			switch n := pick(); s.rand.IntN(5) {
			case 0:
				n.off = true
			case 1:
				s.reboot(n)
			case 2:
				s.restartAgent(n)
			default:
				p := pair(n, pick())
				s.cut[p] = !s.cut[p]
			}
			s.run(time.Duration(s.rand.IntN(100))*tick, nil)
		}
		s.run(2*failover, nil)
		linked := func(a, b *node) bool {
			return !a.off && !b.off && !s.cut[pair(a, b)] && (a.site == "" || b.site == "" || a.site == b.site)
		}
		for i, a := range s.nodes {
			for _, b := range s.nodes[:i] {
				want := linked(a, b) || slices.ContainsFunc(s.nodes, func(r *node) bool { return r.Server && r != a && r != b && linked(a, r) && linked(r, b) })
				if got := s.connected(a, b); got != want {
					t.Errorf("seed %d: %s and %s are connected: %t, want %t (%s; %s)", seed, a.Node, b.Node, got, want, s.path(a, b), s.path(b, a))
				}
			}
		}
	}
}

// A node needs the mesh to announce a new address. Found supplies one at which it has responded outside the mesh.
func TestServersThatExchangeAddressesAreReachedWhereTheyWereFound(t *testing.T) {
	s := newSites(1)
	s.a.public, s.b.public = s.b.public, s.a.public // their announcements are outdated
	s.reboot(s.a)
	s.reboot(s.b)
	s.run(2*failover, nil)
	s.wantPath(t, s.home, s.a, "down")
	s.home.plan.Found(s.a.Node, s.a.public)
	s.home.plan.Found(s.b.Node, s.b.public)
	s.run(failover, nil)
	s.wantPath(t, s.home, s.a, "direct")
	s.wantPath(t, s.home, s.b, "direct")
}
