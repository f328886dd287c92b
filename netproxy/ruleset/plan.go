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

// Plan is the table as it is wanted: what services ask for, with slots given
// out and quarrels about fronts settled.
type Plan struct {
	env      Env
	base     Rules
	blocks   blocks
	services map[string]Service
	ports    map[string]*place  // by their names
	claims   map[Key][]claim    // of fronts, the one that counts first
	found    map[string]block   // of ports that a kernel had, until they are asked for
	content  map[uint32]Backend // of those
}

// place is where a port's endpoints stand.
type place struct {
	block
	// order is who is in turn, Any first or last: see layout.
	order []Backend
	any   run
	local run
	// filled is how many slots of the block lead somewhere: those past the
	// order still do, for who had picked one of them just before.
	filled int
}

// run is a part of an order.
type run struct{ at, n int }

type claim struct {
	service string
	since   time.Time
	chain   string
}

// Lost says that a service does not get a front that another one has.
type Lost struct {
	Service string
	Front   Key
	To      string // the service that has it
}

// NewPlan is one without services. What the kernel has keeps its slots, so that
// a plan of the same services leads to the same table.
func NewPlan(env Env, kernel Rules) *Plan {
	p := &Plan{
		env: env, base: env.base(),
		services: map[string]Service{}, ports: map[string]*place{}, claims: map[Key][]claim{},
	}
	used := map[string]block{}
	for name, c := range kernel.Chains {
		for _, r := range c.Rules {
			if b, ok := blockOf(r.Tag); ok {
				_, port, _ := strings.Cut(name, "-")
				used[port] = b
			}
		}
	}
	p.found = p.blocks.adopt(used)
	p.content = map[uint32]Backend{}
	for k, v := range kernel.Elements {
		if k.Map == Slots {
			p.content[k.Mark] = v.Backend
		}
	}
	return p
}

// blockText is a block in a rule's tag.
func blockText(b block) string { return fmt.Sprintf(" %d/%d", b.base, b.size) }

func blockOf(tag string) (b block, ok bool) {
	_, t, ok := strings.Cut(tag, " ")
	if !ok {
		return b, false
	}
	n, err := fmt.Sscanf(t, "%d/%d", &b.base, &b.size)
	return b, err == nil && n == 2
}

// Settle says that every service has been set once: the slots of others are
// free.
func (p *Plan) Settle() {
	for _, name := range slices.Sorted(maps.Keys(p.found)) {
		p.blocks.give(p.found[name])
	}
	p.found, p.content = nil, nil
}

// Wanted is the whole table.
func (p *Plan) Wanted() Rules {
	all := p.base.clone()
	for _, s := range p.services {
		for _, port := range s.Ports {
			p.render(port, all)
		}
	}
	for key, claims := range p.claims {
		all.Elements[key] = Value{Chain: claims[0].chain}
	}
	return all
}

// Repair leads from what the kernel has to what is wanted.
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
		case key.Proto == UDP && (e.Was == nil || e.Is == nil):
			c.Flows = append(c.Flows, Flow{Proto: UDP, Addr: key.Addr, Port: key.Port})
		case key.Map == Slots && e.Was != nil && !serves[e.Was.Backend] && !gone[e.Was.Backend]:
			gone[e.Was.Backend] = true
			c.Flows = append(c.Flows, Flow{Proto: UDP, Backend: e.Was.Backend})
		}
	}
	if p.env.ServiceCIDR.IsValid() && !p.env.OtherProxy && !c.Empty() {
		c.Flows = append(c.Flows, Flow{Astray: p.env.ServiceCIDR})
	}
	if dns, ok := AddrOf(p.env.DNS.Addr()); ok && !c.Empty() {
		c.Flows = append(c.Flows, UntranslatedDNS(dns))
	}
	return c
}

func (r Rules) clone() Rules {
	return Rules{Chains: maps.Clone(r.Chains), Stores: maps.Clone(r.Stores), Elements: maps.Clone(r.Elements)}
}

// Set takes what a service now asks for; nothing, if it is gone. What is lost is
// said once, and again only if somebody else gets it. With an error
// there is a change all the same: a port that gets no slots refuses its clients.
func (p *Plan) Set(name string, s Service) (Change, []Lost, error) {
	old := p.services[name]
	before := p.part(old)
	gone := map[string]Port{}
	for _, port := range old.Ports {
		gone[port.Name] = port
	}
	var flows []Flow
	var errs []error
	s.Ports = slices.Clone(s.Ports)
	for i := range s.Ports {
		port := &s.Ports[i]
		port.Fronts = p.env.fronts(*port)
		if err := p.place(*port); err != nil {
			errs = append(errs, fmt.Errorf("port %d of service %s: %w", port.Fronts[0].Port, name, err))
			port.Any, port.Local = nil, nil
		}
		flows = append(flows, stale(gone[port.Name], *port)...)
		delete(gone, port.Name)
	}
	for _, portName := range slices.Sorted(maps.Keys(gone)) {
		flows = append(flows, stale(gone[portName], Port{})...)
		p.leave(portName)
	}
	if len(s.Ports) == 0 {
		delete(p.services, name)
	} else {
		p.services[name] = s
	}
	change := Diff(before, p.part(s))
	change.Flows = flows
	return change, p.claim(name, old, s, change.Elements), errors.Join(errs...)
}

// Service is what a service asked for last.
func (p *Plan) Service(name string) Service { return p.services[name] }

// Counting are the chains that count a service's connections.
func (p *Plan) Counting(name string) (chains []string) {
	part := p.part(p.services[name])
	for _, chain := range slices.Sorted(maps.Keys(part.Chains)) {
		if slices.ContainsFunc(part.Chains[chain].Rules, func(r Rule) bool { return slices.Contains(r.Do, Statement(Count{})) }) {
			chains = append(chains, chain)
		}
	}
	return chains
}

// part is what the table has of a service, but for its fronts.
func (p *Plan) part(s Service) Rules {
	r := NewRules()
	for _, port := range s.Ports {
		p.render(port, r)
	}
	return r
}

// place gives a port's endpoints their slots.
func (p *Plan) place(port Port) error {
	at := p.ports[port.Name]
	if at == nil {
		at = p.adopt(port.Name)
	}
	var before []Backend
	if at != nil {
		before = at.order
	}
	order, anyone, local := layout(before, port)
	if len(order) == 0 {
		p.leave(port.Name)
		return nil
	}
	if at == nil || len(order) > int(at.size) {
		b, err := p.blocks.take(len(order))
		if err != nil {
			p.leave(port.Name)
			return err
		}
		p.leave(port.Name)
		at = &place{block: b}
	}
	at.order, at.any, at.local = order, anyone, local
	at.filled = max(at.filled, len(order))
	p.ports[port.Name] = at
	return nil
}

// leave takes back the slots of a port.
func (p *Plan) leave(port string) {
	if at := p.ports[port]; at != nil {
		p.blocks.give(at.block)
		delete(p.ports, port)
	}
}

// adopt finds a port's place in what the kernel had.
func (p *Plan) adopt(port string) *place {
	b, ok := p.found[port]
	if !ok {
		return nil
	}
	delete(p.found, port)
	at := &place{block: b}
	for slot := b.base; slot < b.end(); slot++ {
		backend, ok := p.content[slot]
		if !ok {
			break
		}
		at.order = append(at.order, backend)
	}
	at.filled = len(at.order)
	p.ports[port] = at
	return at
}

// layout is the order in which a port's endpoints stand, and who of them serve
// whom. If it may, a backend stays where it was before.
func layout(before []Backend, port Port) (order []Backend, anyone, local run) {
	all := backends(port.Any)
	if !slices.ContainsFunc(port.Fronts, func(f Front) bool { return f.Way != InsideLocal }) {
		all = nil // nobody is led to all of them
	}
	if len(port.Local) == 0 {
		return arrange(before, all), run{0, len(all)}, run{}
	}
	order = backends(port.Local)
	local = run{0, len(order)}
	rest := slices.DeleteFunc(slices.Clone(all), func(b Backend) bool { return slices.Contains(order, b) })
	if len(all) == 0 || len(rest)+len(order) == len(all) {
		return append(order, rest...), run{0, len(all)}, local
	}
	// Those here are ending, those elsewhere are not: nobody has both in turn.
	return append(order, all...), run{len(order), len(all)}, local
}

func backends(endpoints []Endpoint) []Backend {
	out := make([]Backend, len(endpoints))
	for i, e := range endpoints {
		out[i] = e.Backend
	}
	return out
}

// arrange leaves who is wanted still where it stood, and puts the others where
// room is.
func arrange(before, wanted []Backend) []Backend {
	out := make([]Backend, len(wanted))
	left := make(map[Backend]bool, len(wanted))
	for _, b := range wanted {
		left[b] = true
	}
	taken := make([]bool, len(wanted))
	for i, b := range before[:min(len(before), len(wanted))] {
		if left[b] {
			delete(left, b)
			out[i], taken[i] = b, true
		}
	}
	i := 0
	for _, b := range wanted {
		if !left[b] {
			continue
		}
		for taken[i] {
			i++
		}
		out[i] = b
		i++
	}
	return out
}

// The chains of a port, by what stands before its name.
const (
	anyChain     = "any-" // everyone in turn
	maskedChain  = "msq-" // the same, as the machine itself
	localChain   = "loc-" // this machine's in turn
	outsideChain = "out-" // who may go where, if only this machine's serve who comes from outside
	sourcesChain = "src-" // the sources that are let in
)

// leads is the chain that a way begins with.
func (port Port) leads(w Way) string {
	switch {
	case port.holding():
		return port.holdEntry(w)
	case len(port.Any) == 0:
		return refuse
	case w == InsideLocal && len(port.Local) == 0:
		return discard
	}
	return map[Way]string{
		Inside: anyChain, InsideLocal: localChain, Outside: maskedChain,
		OutsideLocal: outsideChain, Balanced: sourcesChain, BalancedLocal: sourcesChain,
	}[w] + port.Name
}

// render adds what the table has of a port, but for its fronts.
func (p *Plan) render(port Port, to Rules) {
	port.renderExternal(to)
	if port.holding() {
		port.renderHold(to)
	}
	at := p.ports[port.Name]
	if at == nil {
		return
	}
	used := map[Way]bool{}
	for _, f := range port.Fronts {
		used[f.Way] = true
	}
	outsideLocal := used[OutsideLocal] || used[BalancedLocal]
	if used[Inside] || outsideLocal {
		at.turn(anyChain, port, at.any, Plain, to)
	}
	if used[Outside] || used[Balanced] || outsideLocal {
		at.turn(maskedChain, port, at.any, Masked, to)
	}
	if at.local.n > 0 {
		at.turn(localChain, port, at.local, Plain, to)
	}
	if outsideLocal {
		rest := discard
		if at.local.n > 0 {
			rest = localChain + port.Name
		}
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
		to.Chains[sourcesChain+port.Name] = Chain{Rules: append(rules, rule(Goto{discard}))}
	}
	at.slots(port, to)
}

// turn adds a chain that leads to each of a run of the port's endpoints in turn.
func (at *place) turn(kind string, port Port, r run, tag uint32, to Rules) {
	next := Pick{First: tag | (at.base + uint32(r.at)), Of: uint32(r.n)}
	suffix := blockText(at.block)
	if port.Affinity == 0 {
		to.Chains[kind+port.Name] = Chain{Rules: []Rule{tagged(suffix, Count{}, next, Goto{forward})}}
		return
	}
	store := port.storeName(kind)
	to.Stores[store] = Store{port.Affinity}
	to.Chains[kind+port.Name] = Chain{Rules: affinityRules(store, at.order[r.at:r.at+r.n], next.First, tagged(suffix, next))}
}

// slots adds where the port's slots lead.
func (at *place) slots(port Port, to Rules) {
	self := map[Backend]bool{}
	for _, e := range slices.Concat(port.Any, port.Local) {
		self[e.Backend] = e.Self
	}
	turn := at.any
	if turn.n == 0 {
		turn = at.local
	}
	for i := range at.filled {
		b := at.order[turn.at+i%turn.n]
		if i < len(at.order) {
			b = at.order[i]
		}
		slot := at.base + uint32(i)
		to.Elements[Key{Map: Slots, Mark: slot}] = Value{Backend: b}
		if self[b] {
			to.Elements[Key{Map: Hairpin, Mark: Plain | slot, Addr: b.Addr}] = Value{}
		}
	}
}

// claim settles who gets which front, and adds to edits what that changes.
func (p *Plan) claim(name string, old, now Service, edits map[Key]Edit[Value]) (lost []Lost) {
	wanted := map[Key]claim{}
	touched := map[Key]bool{}
	for _, port := range old.Ports {
		for _, f := range port.Fronts {
			touched[f.key(port.Proto)] = true
		}
	}
	for _, port := range now.Ports {
		for _, f := range port.Fronts {
			key := f.key(port.Proto)
			wanted[key] = claim{name, now.Since, port.entry(f)}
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
			for _, other := range after[1:] {
				if !loses(before, other.service, after[0].service) {
					lost = append(lost, Lost{Service: other.service, Front: key, To: after[0].service})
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

// loses tells whether a service does not get a front because another one has it.
func loses(claims []claim, service, to string) bool {
	return len(claims) > 0 && claims[0].service == to && slices.ContainsFunc(claims[1:], func(c claim) bool { return c.service == service })
}

// stale are the flows of a port that must not go on as it changes: UDP has no
// end of its own, so a client would send to who is gone for as long as it sends.
func stale(was, is Port) (flows []Flow) {
	if was.Proto != UDP && is.Proto != UDP {
		return nil
	}
	fronts := func(p Port) map[Key]Front {
		out := map[Key]Front{}
		for _, f := range p.Fronts {
			out[f.key(UDP)] = f
		}
		return out
	}
	before, now := fronts(was), fronts(is)
	serves := map[Backend]bool{}
	for _, e := range slices.Concat(is.Any, is.Local) {
		serves[e.Backend] = true
	}
	var gone []Backend
	for _, e := range slices.Concat(was.Any, was.Local) {
		if !serves[e.Backend] && !slices.Contains(gone, e.Backend) {
			gone = append(gone, e.Backend)
		}
	}
	all := maps.Clone(before)
	maps.Copy(all, now)
	for _, key := range slices.SortedFunc(maps.Keys(all), Key.compare) {
		f := Flow{Proto: UDP, Addr: key.Addr, Port: key.Port}
		_, a := before[key]
		_, b := now[key]
		if a != b {
			flows = append(flows, f) // what went there was not for this port, or is no longer
			continue
		}
		for _, f.Backend = range gone {
			flows = append(flows, f)
		}
	}
	return flows
}
