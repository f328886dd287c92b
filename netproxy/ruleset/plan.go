package ruleset

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Plan is the desired state of the table. It allocates slots to the endpoints of Services, and resolves
// conflicts between Services that claim the same frontend.
//
// A frontend is an address and port at which clients reach a Service. A slot is the number under which
// the table stores one backend, and each Service port has a block of consecutive slots.
type Plan struct {
	env          Env
	base         Rules
	blocks       slotAllocator
	services     map[string]Service
	ports        map[string]*allocation // by port name
	claims       map[Key][]claim        // by frontend; the first claim wins
	kernelBlocks map[string]block       // the blocks found in the kernel, by port, until the port adopts its block
	kernelSlots  map[uint32]Backend     // the backends found in the kernel, by slot

	allPortsEntries map[string]Rule // the rules of allPortsChain, by Service

	// scratch is working memory for arrange, fill and removedBackends, so that a change allocates no set of all backends.
	scratch map[Backend]bool
}

// allocation is the assignment of a port's endpoints to slots.
type allocation struct {
	block
	// order holds the backends in slot order. any and local are the parts for Port.Any and Port.Local: see
	// layout.
	order []Backend
	any   span
	local span
	// filled is the number of slots that have a backend. When order shrinks, the slots beyond it stay filled,
	// for connections that picked them just before the change.
	filled  int
	content portSlots
	// previous holds the slots before the last change. The next change reuses its memory.
	previous []slot
}

// span is a range of indexes in allocation.order.
type span struct{ start, count int }

// claim is a Service's request for a frontend. since is the Service's creation time.
type claim struct {
	service string
	since   time.Time
	chain   string
}

// Lost reports that a Service has lost the conflict over a frontend.
type Lost struct {
	Service string
	Front   Key
	To      string // the Service that won
}

// NewPlan returns a Plan without Services. The ports in the kernel's table keep their slots, so that
// setting the same Services again yields the same table.
func NewPlan(env Env, kernel Rules) *Plan {
	p := &Plan{
		env: env, base: env.base(),
		services: map[string]Service{}, ports: map[string]*allocation{}, claims: map[Key][]claim{},
		allPortsEntries: map[string]Rule{}, scratch: map[Backend]bool{},
	}
	used := map[string]block{}
	for name, c := range kernel.Chains {
		for _, r := range c.Rules {
			if b, ok := blockOf(r.Tag); ok {
				_, port, _ := strings.Cut(name, "-") // a chain's name is a prefix such as "any-" and the port's name
				used[port] = b
			}
		}
	}
	p.kernelBlocks = p.blocks.adopt(used)
	p.kernelSlots = map[uint32]Backend{}
	for k, v := range kernel.Elements {
		if k.Map == Slots {
			p.kernelSlots[k.Mark] = v.Backend
		}
	}
	return p
}

// blockText encodes a block as the suffix of a rule's tag.
func blockText(b block) string { return fmt.Sprintf(" %d/%d", b.base, b.size) }

func blockOf(tag string) (b block, ok bool) {
	_, t, ok := strings.Cut(tag, " ")
	if !ok {
		return b, false
	}
	n, err := fmt.Sscanf(t, "%d/%d", &b.base, &b.size)
	return b, err == nil && n == 2
}

// Settle frees the kernel's slots that no port has adopted. Call it once every Service has been set.
func (p *Plan) Settle() {
	for _, name := range slices.Sorted(maps.Keys(p.kernelBlocks)) {
		p.blocks.release(p.kernelBlocks[name])
	}
	p.kernelBlocks, p.kernelSlots = nil, nil
}

// Wanted returns the whole desired table.
func (p *Plan) Wanted() Rules {
	all := p.base.clone()
	for _, s := range p.services {
		for _, port := range s.Ports {
			p.render(port, all)
		}
		renderSlots(p.slotsOf(s), nil, all)
	}
	if len(p.allPortsEntries) > 0 {
		all.Chains[allPortsChain] = p.renderAllPortsEntries()
	}
	for key, claims := range p.claims {
		all.Elements[key] = Value{Chain: claims[0].chain} // the winner
	}
	return all
}

// Repair returns the change from the kernel's table to the desired one, with the flows that become stale.
func (p *Plan) Repair(kernel Rules) Change {
	wanted := p.Wanted()
	c := Diff(kernel, wanted)
	serves := map[Backend]bool{}
	for k, v := range wanted.Elements {
		if k.Map == Slots {
			serves[v.Backend] = true
		}
	}
	gone := map[Backend]bool{}
	for _, key := range slices.SortedFunc(maps.Keys(c.Elements), Key.compare) {
		e := c.Elements[key]
		switch {
		case key.Proto == UDP && (e.Was == nil || e.Is == nil): // a UDP frontend is added or removed
			c.Flows = append(c.Flows, Flow{Proto: UDP, Addr: key.Addr, Port: key.Port})
		case key.Map == Slots && e.Was != nil && !serves[e.Was.Backend] && !gone[e.Was.Backend]: // a backend has left the table
			gone[e.Was.Backend] = true
			c.Flows = append(c.Flows, Flow{Proto: UDP, Backend: e.Was.Backend})
		}
	}
	if p.env.ServiceCIDR.IsValid() && !p.env.OtherProxy && !c.Empty() {
		c.Flows = append(c.Flows, Flow{Astray: p.env.ServiceCIDR}) // connections to cluster IPs that no rule has translated
	}
	if dns, ok := AddrOf(p.env.DNS.Addr()); ok && !c.Empty() {
		c.Flows = append(c.Flows, UntranslatedDNS(dns))
		if _, changed := c.Chains[DNSPrerouting.String()]; changed { // another program may have translated queries until now
			c.Flows = append(c.Flows, Flow{Proto: UDP, Addr: dns, Port: DNSPort})
		}
	}
	return c
}

func (r Rules) clone() Rules {
	return Rules{Chains: maps.Clone(r.Chains), Stores: maps.Clone(r.Stores), Elements: maps.Clone(r.Elements)}
}

// Set updates a Service; the zero Service deletes it. A lost frontend is reported once, and again only if
// the winner changes. The change is valid even after an error: a port that gets no slots rejects
// connections.
func (p *Plan) Set(name string, s Service) (Change, []Lost, error) {
	old := p.services[name]
	before, slotsBefore := p.renderService(old), p.slotsOf(old)
	gone := map[string]Port{}
	for _, port := range old.Ports {
		gone[port.Name] = port
	}
	var flows []Flow
	var errs []error
	s.Ports = slices.Clone(s.Ports)
	for i := range s.Ports {
		port := &s.Ports[i]
		port.Fronts = p.env.frontends(*port)
		if err := p.assignSlots(*port); err != nil {
			errs = append(errs, fmt.Errorf("port %d of service %s: %w", port.Fronts[0].Port, name, err))
			port.Any, port.Local = nil, nil
		}
		flows = append(flows, p.staleFlows(gone[port.Name], *port)...)
		delete(gone, port.Name)
	}
	for _, portName := range slices.Sorted(maps.Keys(gone)) {
		flows = append(flows, p.staleFlows(gone[portName], Port{})...)
		p.releaseSlots(portName)
	}
	if len(s.Ports) == 0 {
		delete(p.services, name)
	} else {
		p.services[name] = s
	}
	after, slotsAfter := p.renderService(s), p.slotsOf(s)
	renderSlots(slotsBefore, slotsAfter, before)
	renderSlots(slotsAfter, slotsBefore, after)
	change := Diff(before, after)
	change.Flows = flows
	p.setAllPortsEntry(name, s, change.Chains)
	lost := p.claimFronts(name, old, s, change.Elements) // adds to change.Elements
	return change, lost, errors.Join(errs...)
}

// Service returns a Service as the last Set stored it.
func (p *Plan) Service(name string) Service { return p.services[name] }

// Counting returns the chains that count a Service's connections.
func (p *Plan) Counting(name string) (chains []string) {
	part := p.renderService(p.services[name])
	for _, chain := range slices.Sorted(maps.Keys(part.Chains)) {
		if slices.ContainsFunc(part.Chains[chain].Rules, func(r Rule) bool { return slices.Contains(r.Do, Statement(Count{})) }) {
			chains = append(chains, chain)
		}
	}
	return chains
}

// renderService returns a Service's part of the table, without the elements for its slots and frontends.
func (p *Plan) renderService(s Service) Rules {
	r := NewRules()
	for _, port := range s.Ports {
		p.render(port, r)
	}
	return r
}

// assignSlots assigns slots to a port's endpoints.
func (p *Plan) assignSlots(port Port) error {
	alloc := p.ports[port.Name]
	if alloc == nil {
		alloc = p.adopt(port.Name)
	}
	var before []Backend
	if alloc != nil {
		before = alloc.order
	}
	order, cluster, local := p.layout(before, port)
	if len(order) == 0 {
		p.releaseSlots(port.Name)
		return nil
	}
	if alloc == nil || len(order) > int(alloc.size) {
		b, err := p.blocks.allocate(len(order))
		if err != nil {
			p.releaseSlots(port.Name)
			return err
		}
		p.releaseSlots(port.Name)
		alloc = &allocation{block: b}
	}
	alloc.order = order
	alloc.any = cluster
	alloc.local = local
	alloc.filled = max(alloc.filled, len(order))
	p.fill(alloc, port)
	p.ports[port.Name] = alloc
	return nil
}

// releaseSlots frees the slots of a port.
func (p *Plan) releaseSlots(port string) {
	if alloc := p.ports[port]; alloc != nil {
		p.blocks.release(alloc.block)
		delete(p.ports, port)
	}
}

// adopt takes over a port's allocation from the kernel's table. It returns nil if there is none.
func (p *Plan) adopt(port string) *allocation {
	b, ok := p.kernelBlocks[port]
	if !ok {
		return nil
	}
	delete(p.kernelBlocks, port)
	alloc := &allocation{block: b}
	for slot := b.base; slot < b.end(); slot++ {
		backend, ok := p.kernelSlots[slot]
		if !ok {
			break
		}
		alloc.order = append(alloc.order, backend)
	}
	alloc.filled = len(alloc.order)
	p.ports[port] = alloc
	return alloc
}

// layout returns a port's backends in slot order, and the spans for port.Any and port.Local. Backends
// keep their positions in before where possible. It may overwrite before.
func (p *Plan) layout(before []Backend, port Port) (order []Backend, cluster, local span) {
	all := port.Any
	if !slices.ContainsFunc(port.Fronts, func(f Front) bool { return f.Way != InsideLocal }) {
		all = nil // no frontend uses port.Any
	}
	local = span{0, len(port.Local)}
	// Local endpoints are sorted first, so the spans can overlap. They cannot if port.Any lacks some of port.Local,
	// as when those are terminating.
	startsWithLocal := len(all) >= local.count && slices.EqualFunc(all[:local.count], port.Local, sameBackend)
	cluster, rest := span{local.count, len(all)}, all
	if startsWithLocal {
		cluster.start, rest = 0, all[local.count:]
	}
	size := local.count + len(rest)
	order = before[:min(len(before), size)]
	order = append(order, make([]Backend, size-len(order))...)
	p.arrange(order[:local.count], port.Local)
	p.arrange(order[local.count:], rest)
	return order, cluster, local
}

// arrange updates order, which is as long as wanted, to hold the wanted backends. Backends keep their indexes
// where possible, and the others fill the gaps.
func (p *Plan) arrange(order []Backend, wanted []Endpoint) {
	placed := p.scratch
	defer clear(placed)
	for _, e := range wanted {
		placed[e.Backend] = false
	}
	var gaps []int
	for i, b := range order {
		if isPlaced, isWanted := placed[b]; isWanted && !isPlaced {
			placed[b] = true
		} else {
			gaps = append(gaps, i)
		}
	}
	for _, e := range wanted {
		if !placed[e.Backend] {
			order[gaps[0]] = e.Backend
			gaps = gaps[1:]
		}
		delete(placed, e.Backend) // a repeated endpoint fills a gap too, so that none remains
	}
}

// The name prefixes of a port's chains.
const (
	anyChain     = "any-" // round-robin over Port.Any
	maskedChain  = "msq-" // the same, with masquerading
	localChain   = "loc-" // round-robin over Port.Local
	outsideChain = "out-" // externalTrafficPolicy: Local; selects one of the above by the source
	sourcesChain = "src-" // enforces loadBalancerSourceRanges
)

// firstChain returns the chain at which connections start for w. The ways Inside and Outside stand for the internal
// and external traffic policy Cluster, and the suffix Local for the policy Local. Balanced is Outside with
// loadBalancerSourceRanges. A holding port is scaled to zero, and queues connections until a pod is ready.
func (port Port) firstChain(w Way) string {
	switch {
	case port.holding():
		return port.holdEntry(w)
	case len(port.Any) == 0:
		return refuseChain
	case w == InsideLocal && len(port.Local) == 0:
		return discardChain
	}
	prefixes := map[Way]string{
		Inside: anyChain, InsideLocal: localChain, Outside: maskedChain,
		OutsideLocal: outsideChain, Balanced: sourcesChain, BalancedLocal: sourcesChain,
	}
	return prefixes[w] + port.Name
}

// render adds a port's chains, but not the elements for its slots and frontends.
func (p *Plan) render(port Port, to Rules) {
	port.renderExternal(to)
	if port.holding() {
		port.renderHold(to)
	}
	alloc := p.ports[port.Name]
	if alloc == nil {
		return
	}
	if port.allPorts {
		alloc.renderAllPorts(port, to)
		return
	}
	used := map[Way]bool{}
	for _, f := range port.Fronts {
		used[f.Way] = true
	}
	outsideLocal := used[OutsideLocal] || used[BalancedLocal]
	if used[Inside] || outsideLocal {
		alloc.renderRoundRobin(anyChain, port, alloc.any, Plain, to)
	}
	if used[Outside] || used[Balanced] || outsideLocal {
		alloc.renderRoundRobin(maskedChain, port, alloc.any, Masked, to)
		if port.prefersLocal && alloc.local.count > 0 {
			p.env.renderLocalPreference(port, to)
		}
	}
	if alloc.local.count > 0 {
		alloc.renderRoundRobin(localChain, port, alloc.local, Plain, to)
	}
	if outsideLocal {
		rest := discardChain
		if alloc.local.count > 0 {
			rest = localChain + port.Name
		}
		// With externalTrafficPolicy: Local, pods and the host still reach any endpoint, as with kube-proxy.
		var rules []Rule
		if p.env.ClusterCIDR.IsValid() {
			rules = append(rules, rule(From{Prefix: p.env.ClusterCIDR}, Goto{anyChain + port.Name}))
		}
		rules = append(rules, rule(FromMachine{}, Goto{maskedChain + port.Name}), rule(Goto{rest}))
		to.Chains[outsideChain+port.Name] = Chain{Rules: rules}
	}
	if used[Balanced] || used[BalancedLocal] {
		target := maskedChain
		if used[BalancedLocal] {
			target = outsideChain
		}
		var rules []Rule
		for _, source := range port.Sources {
			rules = append(rules, rule(From{Prefix: source}, Goto{target + port.Name}))
		}
		to.Chains[sourcesChain+port.Name] = Chain{Rules: append(rules, rule(Goto{discardChain}))}
	}
}

// renderRoundRobin adds a chain that balances connections over a span of the port's endpoints.
func (alloc *allocation) renderRoundRobin(kind string, port Port, r span, tag uint32, to Rules) {
	next := Pick{First: tag | (alloc.base + uint32(r.start)), Of: uint32(r.count)}
	suffix := blockText(alloc.block)
	if port.Affinity == 0 {
		to.Chains[kind+port.Name] = Chain{Rules: []Rule{ruleWithTagSuffix(suffix, Count{}, next, Goto{forwardChain})}}
		return
	}
	store := port.storeName(kind)
	to.Stores[store] = Store{port.Affinity}
	to.Chains[kind+port.Name] = Chain{Rules: affinityRules(store, alloc.order[r.start:r.start+r.count], next.First, ruleWithTagSuffix(suffix, next))}
}

// claimFronts updates a Service's claims to frontends, and adds the resulting changes to edits. The oldest
// Service wins a conflict.
func (p *Plan) claimFronts(name string, old, updated Service, edits map[Key]Edit[Value]) (lost []Lost) {
	wanted := map[Key]claim{}
	touched := map[Key]bool{}
	for _, port := range old.Ports {
		for _, f := range port.mappedFronts() {
			touched[f.key(port.Proto)] = true
		}
	}
	for _, port := range updated.Ports {
		for _, f := range port.mappedFronts() {
			key := f.key(port.Proto)
			wanted[key] = claim{name, updated.Since, port.entryChain(f)}
			touched[key] = true
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(touched), Key.compare) {
		before := p.claims[key]
		after := slices.DeleteFunc(slices.Clone(before), func(c claim) bool { return c.service == name })
		if c, ok := wanted[key]; ok {
			after = append(after, c)
			slices.SortFunc(after, func(a, b claim) int {
				return cmp.Or(a.since.Compare(b.since), cmp.Compare(a.service, b.service))
			})
			winner := after[0].service
			for _, other := range after[1:] {
				if alreadyReported := loses(before, other.service, winner); !alreadyReported {
					lost = append(lost, Lost{Service: other.service, Front: key, To: winner})
				}
			}
		}
		var e Edit[Value]
		if len(before) > 0 {
			e.Was = &Value{Chain: before[0].chain}
		}
		if len(after) > 0 {
			e.Is = &Value{Chain: after[0].chain}
			p.claims[key] = after
		} else {
			delete(p.claims, key)
		}
		if e.Was == nil || e.Is == nil || *e.Was != *e.Is {
			edits[key] = e
		}
	}
	return lost
}

// loses reports whether service has a claim that loses to the Service named to.
func loses(claims []claim, service, to string) bool {
	return len(claims) > 0 && claims[0].service == to && slices.ContainsFunc(claims[1:], func(c claim) bool { return c.service == service })
}

// staleFlows returns the UDP flows whose conntrack entries must be deleted when a port changes. UDP has no
// close, so an active client would otherwise keep sending to a removed backend.
func (p *Plan) staleFlows(previous, current Port) (flows []Flow) {
	if !previous.forwardsUDP() && !current.forwardsUDP() {
		return nil
	}
	fronts := func(port Port) map[Key]Front {
		out := map[Key]Front{}
		for _, f := range port.Fronts {
			out[f.key(UDP)] = f
		}
		return out
	}
	before, now := fronts(previous), fronts(current)
	gone := p.removedBackends(previous, current)
	all := maps.Clone(before)
	maps.Copy(all, now)
	for _, key := range slices.SortedFunc(maps.Keys(all), Key.compare) {
		f := Flow{Proto: UDP, Addr: key.Addr, Port: key.Port}
		_, existed := before[key]
		_, exists := now[key]
		if existed != exists {
			flows = append(flows, f) // the frontend was added or removed, so all its flows are stale
			continue
		}
		for _, backend := range gone {
			f.Backend = backend
			flows = append(flows, f)
		}
	}
	return flows
}

// removedBackends returns the backends of previous that current lacks.
func (p *Plan) removedBackends(previous, current Port) (removed []Backend) {
	seen := p.scratch
	defer clear(seen)
	for e := range current.eachEndpoint {
		seen[e.Backend] = true
	}
	for e := range previous.eachEndpoint {
		if !seen[e.Backend] {
			seen[e.Backend] = true
			removed = append(removed, e.Backend)
		}
	}
	return removed
}

// eachEndpoint yields port.Any and then port.Local.
func (port Port) eachEndpoint(yield func(Endpoint) bool) {
	for _, endpoints := range [][]Endpoint{port.Any, port.Local} {
		for _, e := range endpoints {
			if !yield(e) {
				return
			}
		}
	}
}
