package ruleset

// slot is what the table stores under one slot number.
type slot struct {
	backend    Backend
	canHairpin bool
}

// portSlots is the content of a port's filled slots. It stays valid for one further change of the port.
type portSlots struct {
	base  uint32
	slots []slot
}

// fill updates the content of the slots that alloc has assigned to port.
func (p *Plan) fill(alloc *allocation, port Port) {
	canHairpin := p.scratch
	defer clear(canHairpin)
	for e := range port.eachEndpoint {
		canHairpin[e.Backend] = e.Self
	}
	// The filled slots beyond the current backends repeat the backends of this span.
	filler := alloc.any
	if filler.count == 0 {
		filler = alloc.local
	}
	slots := alloc.previous[:0]
	for i := range alloc.filled {
		b := alloc.order[filler.start+i%filler.count]
		if i < len(alloc.order) {
			b = alloc.order[i]
		}
		slots = append(slots, slot{b, canHairpin[b]})
	}
	alloc.previous = alloc.content.slots
	alloc.content = portSlots{alloc.base, slots}
}

// slotsOf returns the slots of a Service, by port name.
func (p *Plan) slotsOf(s Service) map[string]portSlots {
	byPort := map[string]portSlots{}
	for _, port := range s.Ports {
		if alloc := p.ports[port.Name]; alloc != nil {
			byPort[port.Name] = alloc.content
		}
	}
	return byPort
}

// renderSlots adds the elements of the Slots map and the Hairpin set. It omits the slots that are the same in except.
func renderSlots(byPort, except map[string]portSlots, to Rules) {
	for name, port := range byPort {
		other := except[name]
		for i, s := range port.slots {
			inOther := other.base == port.base && i < len(other.slots)
			if inOther && other.slots[i] == s {
				continue
			}
			number := port.base + uint32(i)
			to.Elements[Key{Map: Slots, Mark: number}] = Value{Backend: s.backend}
			if s.canHairpin {
				to.Elements[Key{Map: Hairpin, Mark: Plain | number, Addr: s.backend.Addr}] = Value{}
			}
		}
	}
}
