package addresses

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/floating"
)

// The leader allocates floating (virtual) IPs from a pool, and stores them in a table. An address's owner is the
// API, the ingress or a Service. Its holder is the node that announces it, which the leader probes by ARP. A node
// with a journalID is a server.

var lan = netip.MustParsePrefix("10.0.0.0/24")

func onLAN(host int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(host)}) }

func mustPool(text string) floating.Pool {
	pool, err := floating.ParsePool(text)
	if err != nil {
		panic(err)
	}
	return pool
}

// world drives the state against simulated hosts: three servers and two workers.
type world struct {
	planInput
	state       state
	now         time.Time
	unreachable map[string]bool // crashed or partitioned from the leader
	agentDown   map[string]bool // but the kernel answers
	foreign     netip.Addr      // the address of a host outside the cluster
	writes      int
}

// newWorld returns the nodes n1 to n5 at 10.0.0.1 to 10.0.0.5. n1 is the leader, and all serve both ingress ports. Two
// addresses of the pool must never be allocated: n5's, and the foreign host's 10.0.0.202.
func newWorld() *world {
	w := &world{now: time.Unix(1e9, 0), unreachable: map[string]bool{}, agentDown: map[string]bool{}, foreign: onLAN(202)}
	w.pool = mustPool("10.0.0.5,10.0.0.200-10.0.0.205") // with a node's address
	for i := 1; i <= 5; i++ {
		n := node{name: fmt.Sprint("n", i), addresses: []netip.Addr{onLAN(i)}, ready: true, ingressPorts: 2}
		if i <= 3 {
			n.journalID = n.name
		}
		w.nodes = append(w.nodes, n)
	}
	w.state = newState("n1", w.now)
	return w
}

// run plans and probes for some rounds.
func (w *world) run(t *testing.T, rounds int) {
	t.Helper()
	for range rounds {
		r := w.plan(t)
		results, contact := map[netip.Addr]floating.ProbeResult{}, map[string]time.Duration{}
		for _, a := range slices.Concat(r.nodes, r.vacant) {
			results[a] = floating.ProbeResult{Subnet: lan, Answered: a == w.foreign}
		}
		for _, n := range w.nodes {
			if slices.Contains(r.nodes, n.addresses[0]) {
				results[n.addresses[0]] = floating.ProbeResult{Subnet: lan, Answered: !w.unreachable[n.name]}
			}
			if r.checkServers && n.journalID != "" && (w.unreachable[n.name] || w.agentDown[n.name]) {
				contact[n.journalID] = 2 * contactTimeout
			}
		}
		w.now = w.now.Add(probeEvery)
		w.state.recordProbes(r, results, contact, w.now)
	}
	w.plan(t)
}

// plan stores the next table and checks what must always hold.
func (w *world) plan(t *testing.T) probeRound {
	t.Helper()
	table, r := w.state.plan(w.planInput, w.now)
	addresses, owners := map[netip.Addr]bool{}, map[floating.Owner]bool{}
	for _, a := range table.Allocations {
		if addresses[a.Address] || owners[a.Owner] || !w.pool.Contains(a.Address) || a.Address == w.foreign || a.Address == onLAN(5) {
			t.Fatalf("invalid allocation %+v in %+v", a, table)
		}
		addresses[a.Address], owners[a.Owner] = true, true
		was := w.table.Of(a.Owner)
		if was.Address.IsValid() && was.Address != a.Address {
			t.Fatalf("the address changed from %+v to %+v", was, a)
		}
		if was.Node != a.Node && a.Generation <= was.Generation {
			t.Fatalf("the generation did not increase from %+v to %+v", was, a)
		}
	}
	for _, a := range w.table.Allocations {
		if !owners[a.Owner] && slices.ContainsFunc(requestsOf(w.planInput), func(r request) bool { return r.Owner == a.Owner }) {
			t.Fatalf("%+v was released", a)
		}
	}
	if !maps.Equal(table.Data(), w.table.Data()) {
		w.table, w.sequence, w.writes = table, w.sequence+1, w.writes+1
	}
	return r
}

// disturb makes one random change. The leader itself stays healthy.
func (w *world) disturb(r *rand.Rand) {
	n := &w.nodes[r.IntN(len(w.nodes))]
	switch action := r.IntN(8); {
	case action == 0 && n.name != w.state.self:
		w.unreachable[n.name] = !w.unreachable[n.name]
	case action == 1 && n.name != w.state.self:
		w.agentDown[n.name] = !w.agentDown[n.name]
	case action == 2: // the node failure timeout catches up
		n.ready = !w.unreachable[n.name] && !w.agentDown[n.name]
	case action == 3:
		n.cordoned = !n.cordoned
	case action == 4 && n.journalID != "": // n wins an election, perhaps because the leader was cut off
		w.unreachable[w.state.self] = r.IntN(2) == 0
		w.unreachable[n.name], w.agentDown[n.name], n.ready = false, false, true
		w.state = newState(n.name, w.now)
	case action == 5 && len(w.services) > 0:
		i := r.IntN(len(w.services))
		w.services = slices.Delete(w.services, i, i+1)
	case action == 6:
		service := request{Request: floating.Request{Owner: floating.ServiceOwner("default", fmt.Sprint("s", r.Uint32()))}}
		if r.IntN(3) == 0 {
			service.Address = onLAN(200 + r.IntN(7)).String()
		}
		if r.IntN(3) == 0 {
			service.endpoints = map[string]bool{n.name: true, w.nodes[r.IntN(len(w.nodes))].name: true}
		}
		w.services = append(w.services, service)
	}
}

func (w *world) canServe(n node, r request) bool {
	return n.ready && !w.unreachable[n.name] && (r.endpoints == nil || r.endpoints[n.name]) &&
		(r.Owner != floating.API || n.journalID != "" && !w.agentDown[n.name])
}

func TestAddressesEndUpOnHealthyNodesAfterAnyFaults(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, w := rand.New(rand.NewPCG(seed, 0)), newWorld()
			for range 15 {
				for range 1 + r.IntN(4) {
					w.disturb(r)
					w.run(t, r.IntN(2))
				}
				w.run(t, 8)
				for _, request := range requestsOf(w.planInput) {
					a := w.table.Of(request.Owner)
					if !a.Address.IsValid() {
						if w.table.Problem(request.Request).Reason == "" {
							t.Fatalf("%+v is pending without a reason: %+v", request, w.table)
						}
						continue
					}
					holder, _ := findNode(w.nodes, a.Node)
					for _, n := range w.nodes {
						if w.canServe(n, request) && (!w.canServe(holder, request) || holder.cordoned && !n.cordoned) {
							t.Fatalf("%+v should be on %s", a, n.name)
						}
					}
				}
				before := w.writes
				if w.run(t, 3); w.writes != before {
					t.Fatalf("%d writes without a change", w.writes-before)
				}
			}
		})
	}
}

func TestOneMissedRoundMovesAnAddressAndNothingMovesItBack(t *testing.T) {
	w := newWorld()
	w.run(t, 3)
	was := w.table.Of(floating.Ingress)
	if was.Node == w.state.self {
		t.Fatalf("the addresses are not spread: %+v", w.table)
	}
	w.agentDown[was.Node] = true
	w.state = newState("n3", w.now)
	if w.run(t, 5); w.table.Of(floating.Ingress) != was {
		t.Fatalf("an agent restart or a new leader moved the address: %+v", w.table)
	}
	w.unreachable[was.Node] = true
	w.run(t, 1)
	moved := w.table.Of(floating.Ingress)
	w.unreachable[was.Node] = false
	if w.run(t, 5); moved.Node == was.Node || w.table.Of(floating.Ingress) != moved {
		t.Fatalf("from %+v to %+v, and then %+v", was, moved, w.table.Of(floating.Ingress))
	}
}

// The nodes' internal addresses, and so the journal, are in another subnet than the pool.
// If no node responds there, the fault may be the leader's own.
func TestALeaderThatHearsNoNodeInTheSubnetMovesNothing(t *testing.T) {
	w := newWorld()
	w.run(t, 3)
	for i := range w.nodes {
		w.nodes[i].addresses = []netip.Addr{netip.AddrFrom4([4]byte{10, 9, 0, byte(i + 1)}), onLAN(i + 1)}
	}
	was := w.table.Of(floating.Ingress)
	holder, _ := findNode(w.nodes, was.Node)
	probe := func(answers func(netip.Addr) bool) floating.Allocation {
		r, results := w.plan(t), map[netip.Addr]floating.ProbeResult{}
		for _, a := range r.nodes {
			results[a] = floating.ProbeResult{Subnet: lan, Answered: answers(a)}
		}
		w.state.recordProbes(r, results, nil, w.now)
		w.plan(t)
		return w.table.Of(floating.Ingress)
	}
	for range 5 {
		if is := probe(func(netip.Addr) bool { return false }); is != was {
			t.Fatalf("the address moved from %+v to %+v", was, is)
		}
	}
	if is := probe(func(a netip.Addr) bool { return a != holder.addressIn(lan) }); is.Node == was.Node {
		t.Errorf("only the holder is unreachable, and it keeps %+v", is)
	}
}

// Node a holds the address, and want is the next holder. endpoints maps each node with a local endpoint to its
// readiness. A node "on trial" runs an upgrade that may still be rolled back.
func TestHolderSelection(t *testing.T) {
	service := floating.ServiceOwner("default", "web")
	for name, c := range map[string]struct {
		owner     floating.Owner
		endpoints map[string]bool
		change    func(holder, other *node)
		want      string
	}{
		"a cordoned node keeps it if all are":     {service, nil, func(a, b *node) { a.cordoned, b.cordoned = true, true }, "a"},
		"an unready node keeps it if all are":     {service, nil, func(a, b *node) { a.ready, b.ready = false, false }, "a"},
		"a stopping node never keeps it":          {service, nil, func(a, b *node) { a.refusal, b.ready = floating.Stopping, false }, ""},
		"a node on trial keeps a Service's":       {service, nil, func(a, _ *node) { a.onTrial = true }, "a"},
		"a cordoned node beats one on trial":      {service, nil, func(a, b *node) { a.cordoned, b.onTrial = true, true }, "a"},
		"a node on trial is the last resort":      {service, nil, func(a, b *node) { a.ready, b.onTrial = false, true }, "b"},
		"a restarting node keeps a Service's":     {service, nil, func(a, _ *node) { a.refusal = floating.Restarting }, "a"},
		"a restarting node loses the API's":       {floating.API, nil, func(a, _ *node) { a.refusal = floating.Restarting }, "b"},
		"cordoned is better than failing":         {service, nil, func(a, b *node) { a.refusal, b.cordoned = floating.Failing, true }, "b"},
		"an excluded node loses a Service's":      {service, nil, func(a, _ *node) { a.excluded = true }, "b"},
		"an excluded node keeps the API's":        {floating.API, nil, func(a, _ *node) { a.excluded = true }, "a"},
		"a node in another subnet gets none":      {service, nil, func(a, b *node) { a.cordoned, b.addresses[0] = true, netip.MustParseAddr("10.9.0.2") }, "a"},
		"ready endpoints beat terminating ones":   {service, map[string]bool{"a": false, "b": true}, func(_, _ *node) {}, "b"},
		"terminating endpoints are better than 0": {service, map[string]bool{"b": false}, func(_, _ *node) {}, "b"},
		"the ingress needs both ports":            {floating.Ingress, nil, func(a, b *node) { a.ingressPorts, b.ingressPorts = 1, 2 }, "b"},
	} {
		nodes := []node{
			{name: "a", journalID: "a", addresses: []netip.Addr{onLAN(1)}, ready: true},
			{name: "b", journalID: "b", addresses: []netip.Addr{onLAN(2)}, ready: true},
		}
		c.change(&nodes[0], &nodes[1])
		s := newState("a", time.Time{})
		if got := s.selectHolder(floating.Allocation{Owner: c.owner, Subnet: lan, Node: "a"}, request{endpoints: c.endpoints}, nodes, nil); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// A lease is how long an address stays on its holder without a renewal: 4 s for the API, and otherwise the node's
// failure timeout plus 4 s. A server that the quorum depends on gets 10 minutes, because no leader could move its
// addresses while it is down.
func TestLeases(t *testing.T) {
	table := floating.Table{Allocations: []floating.Allocation{
		{Address: onLAN(200), Owner: floating.API, Node: "n1"}, {Address: onLAN(201), Owner: floating.Ingress, Node: "n1"}, {Address: onLAN(202), Owner: "service/a/b", Node: "n5"},
	}}
	nodes := newWorld().nodes
	nodes[0].failureTimeout, nodes[4].failureTimeout = 4*time.Second, time.Minute
	// The leases are in seconds, for the API, the ingress and the Service.
	for _, want := range [][3]int{{4, 8, 64}, {600, 600, 64}} { // with three servers, then with two
		all := grants(table, nodes)
		if got := [3]int{all["n1"][0].LeaseSeconds, all["n1"][1].LeaseSeconds, all["n5"][0].LeaseSeconds}; got != want {
			t.Errorf("got %v, want %v", got, want)
		}
		nodes[2].journalID = ""
	}
}
