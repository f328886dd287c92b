package addresses

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/floating"
)

// This file plans the floating addresses: which address of the pool each owner (the API, the ingress, a Service or
// a Gateway) gets, and which node holds it, that is, answers ARP or NDP for it.

const (
	// probeEvery is the period of the probes for holders.
	probeEvery = 500 * time.Millisecond
	// vacancyTTL is how long the result of a probe for an unallocated address is reused.
	vacancyTTL = 30 * time.Second
	// contactTimeout is how long a server may not respond to the journal and keep the API's address.
	contactTimeout = time.Second

	// leaseMargin extends a lease beyond the node failure timeout, by a renewal period and an
	// election. An address so stays in the kernel until the leader has moved it.
	leaseMargin = 4 * time.Second
	// apiLease is short, because a server whose agent is down refuses connections.
	apiLease = 4 * time.Second
	// quorumLease is for a server without which there is no quorum, and so no leader to move an
	// address. It is finite, because the cluster may be recovered without that server.
	quorumLease = 10 * time.Minute

	// maxReferenceNodes bounds the nodes that are probed only to test the leader's own link to a subnet.
	maxReferenceNodes = 3
)

// node is what the decisions depend on in a Node.
type node struct {
	name           string
	journalID      string       // empty on a worker node
	addresses      []netip.Addr // the internal address first
	ready          bool
	cordoned       bool
	cutOff         bool             // from the pod network
	excluded       bool             // from load balancers
	onTrial        bool             // it is being upgraded, so it stays Ready without an agent
	witness        bool             // the role, which holds no address
	failureTimeout time.Duration    // how long it can miss heartbeats
	refusal        floating.Refusal // the node's own report of why its addresses should move
	ingressPorts   int              // the number of ports on which it serves Ingresses
}

// addressIn returns the node's address in subnet, or its internal address if subnet is invalid.
func (n node) addressIn(subnet netip.Prefix) netip.Addr {
	for _, a := range n.addresses {
		if !subnet.IsValid() || subnet.Contains(a) {
			return a
		}
	}
	return netip.Addr{}
}

// addressFor returns the address with which the node would be attached to an allocation's subnet.
func (n node) addressFor(a floating.Allocation) netip.Addr {
	if !a.Subnet.IsValid() && a.Address.Is6() {
		return n.addressIn(netip.PrefixFrom(netip.IPv6Unspecified(), 0))
	}
	return n.addressIn(a.Subnet)
}

// slot identifies an allocation: an owner has at most one in each family.
type slot struct {
	owner  floating.Owner
	family clusternet.Family
}

// request is a [floating.Request] with its constraint on the holder.
type request struct {
	floating.Request
	// endpoints is set for externalTrafficPolicy: Local. It has the nodes with a serving
	// endpoint, and is true for those with a ready one.
	endpoints map[string]bool
	// preferred is like endpoints, for a Service that every node can serve. Only these nodes keep the client's address.
	preferred map[string]bool
	// hasGuests means that Services share the ingress's address, which then needs a holder even if no proxy runs.
	hasGuests bool
	// stranded means that only the current holder reaches the endpoints.
	stranded bool
}

// planInput is the input of a decision.
type planInput struct {
	table    floating.Table // as stored
	pool     floating.Pool
	ingress  floating.IngressSettings
	nodes    []node    // sorted by name
	services []request // oldest first
	sequence uint64    // of the replica
	// external are the externalIPs of Services, which would intercept a floating address.
	external []netip.Addr
	// noIngresses means that the ports which the nodes serve are those of Gateways.
	noIngresses bool
	stranded    stranded
}

// vacancy is whether a host outside the cluster's control has an address.
type vacancy struct {
	subnet  netip.Prefix
	inUse   bool
	expires time.Time
}

// state allocates addresses and selects their holders. It remembers only the results of
// probes, which a new leader repeats. Its methods read no clock and do no I/O.
type state struct {
	self      string    // the leader's node
	termStart time.Time // of the term

	unreachable map[netip.Addr]bool // the nodes' addresses that did not answer
	lagging     map[string]bool     // the servers that do not respond to the journal, by ID
	vacancies   map[netip.Addr]vacancy
	retrying    bool // the last round could not probe an address in probeRound.vacant
}

func newState(self string, now time.Time) state {
	return state{self: self, termStart: now, unreachable: map[netip.Addr]bool{}, lagging: map[string]bool{}, vacancies: map[netip.Addr]vacancy{}}
}

// probeRound is what to probe.
type probeRound struct {
	leader       netip.Addr // the leader's internal address, which is not probed
	nodes        []netip.Addr
	checkServers bool         // also check the servers' contact with the journal
	vacant       []netip.Addr // addresses that are about to be allocated, or whose subnet is unknown
}

func (r probeRound) empty() bool { return len(r.nodes) == 0 && len(r.vacant) == 0 && !r.checkServers }

// recordProbes takes the results of a round, and reports whether they may change a decision.
// contact is the time since each server last responded, which is negative if it never has.
func (s *state) recordProbes(r probeRound, results map[netip.Addr]floating.ProbeResult, contact map[string]time.Duration, now time.Time) (changed bool) {
	silent, lagging := map[netip.Addr]bool{}, map[string]bool{}
	working := map[netip.Prefix]bool{}
	for _, a := range r.nodes {
		if results[a].Answered {
			working[results[a].Subnet] = true
		}
	}
	for _, a := range r.nodes {
		// If no node in a subnet answers, the leader's own link may be at fault. The subnet of its
		// internal address needs no reference node: a leader that is cut off there loses its quorum.
		result := results[a]
		linkWorks := working[result.Subnet] || result.Subnet.Contains(r.leader)
		if result.Silent() && (linkWorks || s.unreachable[a]) {
			silent[a] = true
		}
	}
	for id, since := range contact {
		neverResponded := since < 0 && now.Sub(s.termStart) >= probeEvery
		if since > contactTimeout || neverResponded {
			lagging[id] = true
		}
	}
	s.retrying = false
	for _, a := range r.vacant {
		if result, ok := results[a]; ok {
			s.vacancies[a], changed = vacancy{subnet: result.Subnet, inUse: result.Answered, expires: now.Add(vacancyTTL)}, true
		} else {
			s.retrying = true
		}
	}
	changed = changed || !maps.Equal(silent, s.unreachable) || !maps.Equal(lagging, s.lagging)
	s.unreachable, s.lagging = silent, lagging
	return changed
}

// plan returns the table as it should be, and what to probe next.
func (s *state) plan(c planInput, now time.Time) (floating.Table, probeRound) {
	if c.pool.Empty() {
		return floating.Table{}, probeRound{}
	}
	requests := requestsOf(c)
	t, vacant := s.allocate(c, requests, now)
	vacant = append(vacant, s.fillSubnets(t.Allocations, now)...)
	load := map[string]int{}
	for _, a := range onePerAddress(t.Allocations) {
		load[a.Node]++
	}
	byOwner := make(map[floating.Owner]request, len(requests))
	for _, r := range requests {
		byOwner[r.Owner] = r
	}
	for _, g := range groupsOf(t.Allocations) {
		deciding := g.deciding()
		r := byOwner[deciding[0].Owner]
		r.hasGuests = len(deciding) < len(g)
		r.stranded = g.isStranded(c.stranded, deciding[0].Node)
		g.moveTo(s.selectHolder(*deciding[0], r, c.nodes, load, deciding[1:]...), c, load)
	}
	r := s.planProbes(t, c.nodes)
	r.vacant = vacant
	return t, r
}

// requestsOf returns the requests in the order in which they are served: those for a specific
// address first. The ingress requests an address once it is pinned or a node serves it, and then keeps it.
func requestsOf(c planInput) []request {
	all := withEndpoints(c.pool.Serves(floating.API.Requests()), nil)
	servesIngresses := func(n node) bool { return n.ingressPorts > 0 }
	ingressHasAddress := c.table.AddressOf(floating.Ingress).IsValid()
	ingressServes := !c.noIngresses && slices.ContainsFunc(c.nodes, servesIngresses)
	if len(c.ingress.Addresses) > 0 || ingressHasAddress || ingressServes {
		all = append(all, withEndpoints(c.pool.Serves(c.ingress.Requests()), nil)...)
	}
	for _, r := range c.services {
		r.Request = c.ingress.Admit(r.Request)
		all = append(all, r)
	}
	var specific, rest []request
	for _, r := range all {
		if r.Address != "" {
			specific = append(specific, r)
		} else {
			rest = append(rest, r)
		}
	}
	return append(specific, rest...)
}

func withEndpoints(requests []floating.Request, endpoints map[string]bool) (all []request) {
	for _, r := range requests {
		all = append(all, request{Request: r, endpoints: endpoints})
	}
	return all
}

// candidates returns the addresses that pending requests can get: those that the pool allocates by
// itself, and the requested ones, which can lie beyond them.
func candidates(pool floating.Pool, pending []request) []netip.Addr {
	if len(pending) == 0 {
		return nil
	}
	all := slices.Collect(pool.All())
	for _, r := range pending {
		if a, err := netip.ParseAddr(r.Address); err == nil && pool.Contains(a) {
			all = append(all, a)
		}
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return slices.Compact(all)
}

// allocate keeps the valid allocations and adds new ones. An address is allocated only after
// a probe has found it vacant; unchecked lists the addresses to probe.
func (s *state) allocate(c planInput, requests []request, now time.Time) (table floating.Table, unchecked []netip.Addr) {
	table = floating.Table{Pool: c.pool, APIPort: c.table.APIPort, Ingress: c.ingress}
	for _, a := range c.table.InUse { // by a previous leader's probe
		if _, known := s.vacancies[a]; !known {
			s.vacancies[a] = vacancy{inUse: true}
		}
	}
	owners, reserved := map[netip.Addr][]floating.Request{}, map[netip.Addr]bool{}
	for _, a := range c.external {
		reserved[a] = true
	}
	for _, n := range c.nodes {
		for _, a := range n.addresses {
			reserved[a] = true
		}
	}
	stored := make(map[slot]floating.Allocation, len(c.table.Allocations))
	for _, a := range c.table.Allocations {
		stored[slot{a.Owner, clusternet.FamilyOf(a.Address)}] = a
	}
	storedOwners := map[netip.Addr][]floating.Request{}
	for _, r := range requests {
		if a, ok := stored[slot{r.Owner, r.Family}]; ok {
			storedOwners[a.Address] = append(storedOwners[a.Address], r.Request)
		}
	}
	// canMove reports whether r can get its requested address now. If that depends on a probe, it arranges one.
	canMove := func(r request) bool {
		a, _ := netip.ParseAddr(r.Address) // no pool contains the zero Addr
		switch v := s.vacancies[a]; {
		case !c.pool.Contains(a), c.ingress.Excludes(r.Request, a), c.table.IsAPIAddress(a):
		case storedOwners[a] != nil: // at a pinned address, those that cannot share it leave
			return r.Owner == floating.Ingress || r.CanJoin(storedOwners[a])
		case reserved[a] || v.inUse:
			table.InUse = append(table.InUse, a)
		case now.Before(v.expires):
			return true
		default:
			unchecked = append(unchecked, a)
		}
		return false
	}
	// Keep the stored allocations that are still valid. The ingress is first, so a Service that may no longer share
	// its address is the one that leaves.
	kept := map[slot]bool{}
	for _, r := range slices.SortedStableFunc(slices.Values(requests), func(a, b request) int { return ingressFirst(a.Owner, b.Owner) }) {
		a := stored[slot{r.Owner, r.Family}]
		displaced := r.Owner != floating.API && c.ingress.Excludes(r.Request, a.Address)
		permitted := c.pool.Contains(a.Address) && !displaced && r.CanJoin(owners[a.Address])
		if !permitted || !r.Tolerates(a.Address) {
			continue
		}
		if r.Accepts(a.Address) || !canMove(r) {
			kept[slot{r.Owner, r.Family}] = true
			table.Allocations = append(table.Allocations, a)
			owners[a.Address] = append(owners[a.Address], r.Request)
		}
	}
	pending := slices.DeleteFunc(slices.Clone(requests), func(r request) bool { return kept[slot{r.Owner, r.Family}] })
	for _, a := range c.table.Allocations {
		// An address that was just released counts as vacant without a probe.
		if owners[a.Address] == nil { // its last holder may still answer a probe
			s.vacancies[a.Address] = vacancy{subnet: a.Subnet, expires: now.Add(vacancyTTL)}
		}
	}
	// Give each remaining request a shared address, or else the lowest free one that it accepts.
	free := slices.DeleteFunc(candidates(c.pool, pending), func(a netip.Addr) bool { return owners[a] != nil })
	for _, r := range pending {
		if tryShare(&table, r.Request, owners) {
			continue
		}
		var inUse []netip.Addr
		i := slices.IndexFunc(free, func(a netip.Addr) bool {
			if !r.Accepts(a) || c.ingress.Excludes(r.Request, a) {
				return false
			}
			if reserved[a] || s.vacancies[a].inUse {
				inUse = append(inUse, a)
				return false
			}
			return true
		})
		if i < 0 {
			table.InUse = append(table.InUse, inUse...)
			continue
		}
		// Without a recent probe, the address is only set aside for r. A later plan allocates it.
		if v := s.vacancies[free[i]]; now.Before(v.expires) {
			table.Allocations = append(table.Allocations, floating.Allocation{Address: free[i], Owner: r.Owner, Subnet: v.subnet})
		} else {
			unchecked = append(unchecked, free[i])
		}
		owners[free[i]] = []floating.Request{r.Request}
		free = slices.Delete(free, i, i+1)
	}
	slices.SortStableFunc(table.Allocations, compareAllocations)
	slices.SortFunc(table.InUse, netip.Addr.Compare)
	table.InUse = slices.Compact(table.InUse)
	for _, a := range table.InUse {
		if !reserved[a] && !now.Before(s.vacancies[a].expires) {
			unchecked = append(unchecked, a)
		}
	}
	return table, unchecked
}

// fillSubnets sets the subnets that were unknown at allocation, or lost with the table, and
// returns the addresses to probe for theirs.
func (s *state) fillSubnets(allocations []floating.Allocation, now time.Time) (unchecked []netip.Addr) {
	for i := range allocations {
		if a := &allocations[i]; lacksSubnet(*a) {
			v := s.vacancies[a.Address]
			if a.Subnet = v.subnet; lacksSubnet(*a) && !now.Before(v.expires) {
				unchecked = append(unchecked, a.Address)
			}
		}
	}
	return unchecked
}

func lacksSubnet(a floating.Allocation) bool { return !a.Subnet.IsValid() }

// rank orders the nodes as holders of one address. Lower is better, and 0 is a node without a drawback. Each
// drawback is a bit, so it outweighs all lesser ones together.
type rank int

const (
	hidesClient rank = 1 << iota // it is not one of request.preferred
	cordoned                     // it is unschedulable
	degraded                     // it has only terminating endpoints, or serves only one of the ingress's ports or of the owner's addresses
	isolated                     // it is cut off from the pod network
	failing                      // it reports that it cannot announce
	absent                       // it may have no agent to take over an address
	noProxy                      // it can serve only the Services that share the ingress's address
	unfit                        // it cannot serve now: it gets no address, but keeps one that no other node can take
	ineligible                   // it must not hold the address
)

// rank rates n as the holder of a and of the other allocations in its group.
func (s *state) rank(n node, a floating.Allocation, r request, others []*floating.Allocation) (penalty rank) {
	nodeIP, isAPI := n.addressFor(a), a.Owner == floating.API
	ready, serves := r.endpoints[n.name]
	lacksProxy := a.Owner == floating.Ingress && n.ingressPorts == 0
	switch {
	case !nodeIP.IsValid() || n.witness || n.refusal == floating.Stopping,
		isAPI && (n.journalID == "" || n.refusal == floating.Restarting),
		!isAPI && n.excluded:
		return ineligible
	case !n.ready,
		s.unreachable[nodeIP],
		nodeIP.Is6() && s.unreachable[n.addresses[0]],
		isAPI && s.lagging[n.journalID],
		lacksProxy && !r.hasGuests,
		r.endpoints != nil && !serves:
		return unfit
	}
	if lacksProxy {
		penalty |= noProxy
	}
	if len(r.preferred) > 0 && !r.preferred[n.name] {
		penalty |= hidesClient
	}
	if n.cordoned {
		penalty |= cordoned
	}
	if mayStay := r.stranded && n.name == a.Node; n.cutOff && !mayStay {
		penalty |= isolated
	}
	noReadyEndpoint := r.endpoints != nil && !ready
	partialIngress := a.Owner == floating.Ingress && n.ingressPorts == 1
	if noReadyEndpoint || partialIngress {
		penalty |= degraded
	}
	for _, other := range others { // a missing second family must not take the first out of service
		if nodeIP := n.addressFor(*other); !nodeIP.IsValid() || s.unreachable[nodeIP] {
			penalty |= degraded
		}
	}
	if n.refusal == floating.Failing {
		penalty |= failing
	}
	if n.onTrial && n.name != a.Node {
		penalty |= absent
	}
	return penalty
}

// selectHolder selects the node for an address and the others of its group. A move breaks connections, so the
// current holder stays unless another node has a better rank. Among equals, the fewest addresses win.
func (s *state) selectHolder(a floating.Allocation, r request, nodes []node, load map[string]int, others ...*floating.Allocation) string {
	current, best, bestRank := ineligible, "", unfit
	if n, ok := findNode(nodes, a.Node); ok {
		if current = s.rank(n, a, r, others); current == 0 {
			return a.Node
		}
	}
	for _, n := range nodes {
		if k := s.rank(n, a, r, others); k < unfit && cmp.Or(cmp.Compare(k, bestRank), cmp.Compare(load[n.name], load[best])) < 0 {
			best, bestRank = n.name, k
		}
	}
	if current <= bestRank {
		return a.Node
	}
	return best
}

func findNode(nodes []node, name string) (node, bool) {
	i, ok := slices.BinarySearchFunc(nodes, name, func(n node, name string) int { return cmp.Compare(n.name, name) })
	if !ok {
		return node{}, false
	}
	return nodes[i], true
}

// planProbes returns the probes for the holders, and for the suspected nodes until they answer
// again or are no longer ready. It removes the latter from s.unreachable. The cost is independent of the number of
// other nodes.
func (s *state) planProbes(t floating.Table, nodes []node) (r probeRound) {
	self, _ := findNode(nodes, s.self)
	r.leader = self.addressIn(netip.Prefix{})
	witnessed := map[netip.Prefix]bool{}
	for _, a := range t.Allocations {
		if n, ok := findNode(nodes, a.Node); ok && n.name != s.self && n.ready {
			if r.nodes = append(r.nodes, n.addressFor(a)); a.Address.Is6() { // the internal subnet needs no reference node
				r.nodes = append(r.nodes, n.addressIn(netip.Prefix{}))
			}
			r.checkServers = r.checkServers || a.Owner == floating.API
			if a.Subnet.IsValid() && !a.Subnet.Contains(r.leader) && !witnessed[a.Subnet] {
				r.nodes, witnessed[a.Subnet] = append(r.nodes, s.referenceNodes(a.Subnet, nodes)...), true
			}
		}
	}
	suspected := map[netip.Addr]bool{}
	for _, n := range nodes {
		if !n.ready {
			continue
		}
		r.checkServers = r.checkServers || s.lagging[n.journalID]
		for _, a := range n.addresses {
			if s.unreachable[a] {
				r.nodes, suspected[a] = append(r.nodes, a), true
			}
		}
	}
	s.unreachable = suspected
	slices.SortFunc(r.nodes, netip.Addr.Compare)
	r.nodes = slices.Compact(r.nodes)
	return r
}

// referenceNodes returns the addresses of a few other nodes in subnet that should answer a probe.
func (s *state) referenceNodes(subnet netip.Prefix, nodes []node) (all []netip.Addr) {
	for _, n := range nodes {
		at := n.addressIn(subnet)
		isNeighbor := at.IsValid() && n.name != s.self
		shouldRespond := n.ready && !s.unreachable[at]
		if isNeighbor && shouldRespond {
			if all = append(all, at); len(all) == maxReferenceNodes {
				break
			}
		}
	}
	return all
}

// grants returns the addresses that each node may hold, with the duration of their leases.
func grants(t floating.Table, nodes []node) map[string][]floating.Grant {
	servers := 0
	for _, n := range nodes {
		if n.journalID != "" {
			servers++
		}
	}
	all := map[string][]floating.Grant{}
	for _, a := range onePerAddress(t.Allocations) {
		n, ok := findNode(nodes, a.Node)
		if !ok {
			continue
		}
		lease := n.failureTimeout + leaseMargin
		switch {
		case n.journalID != "" && servers < 3:
			lease = max(lease, quorumLease)
		case a.Owner == floating.API:
			lease = apiLease
		}
		all[n.name] = append(all[n.name], floating.Grant{Address: a.Address, Owner: a.Owner, Generation: a.Generation, LeaseSeconds: int(lease / time.Second)})
	}
	return all
}

// poolSetting is one server's --address-pool.
type poolSetting struct {
	node string
	pool floating.Pool
}

// choosePool returns the cluster's pool. It changes only if all servers that have the setting
// agree. While no pool is stored, the first setting wins.
func choosePool(stored floating.Pool, isStored bool, settings []poolSetting) floating.Pool {
	if len(settings) == 0 {
		return stored
	}
	first := settings[0].pool
	if isStored && slices.ContainsFunc(settings, func(s poolSetting) bool { return s.pool.String() != first.String() }) {
		return stored
	}
	return first
}
