package sleep

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file indexes the Services that can sleep (scale to zero). Each has a marker, an annotation with its phase
// and idle timeout. New connections to a sleeping Service are held: they wait in a kernel queue.

const listenRetry = 10 * time.Second

// state is the actor's state machine. Its methods read no clock and do no I/O.
type state struct {
	isHolding       func(holdChain) bool // reports whether the kernel currently queues the port's new connections
	families        []clusternet.Family  // for which the node has Service rules
	public, private netip.Addr           // the node's address, and its counterpart behind NAT

	services map[api.Key]*service // that have a marker
	running  map[api.Key]*service // the subset that is not sleeping
	// ports are found by destination, the oldest Service first. A node port has its family's unspecified address.
	ports map[netip.AddrPort][]*port

	held     heldPackets
	activity activity
	report   reportState
	listenAt time.Time // the earliest next attempt to open the queue
}

// service is a Service whose workload can sleep.
type service struct {
	key      api.Key
	id       sleep.ID // identifies the Service in the Node's annotation
	created  time.Time
	version  uint64 // the Service's resourceVersion
	marker   sleep.Marker
	ports    []*port
	lastUsed time.Time // when a connection was last open or held
}

// holdChain names the chain that holds a port's connections in one family's table.
type holdChain struct {
	family clusternet.Family
	name   string
}

func (c holdChain) compare(o holdChain) int {
	return cmp.Or(cmp.Compare(c.family, o.family), cmp.Compare(c.name, o.name))
}

// port is a TCP port of a Service in one family.
type port struct {
	service      *service
	chain        holdChain
	destinations []netip.AddrPort
}

func newState(families []clusternet.Family, holds func(holdChain) bool, public, private netip.Addr) *state {
	return &state{
		families: families, isHolding: holds, public: public, private: private,
		services: map[api.Key]*service{}, running: map[api.Key]*service{}, ports: map[netip.AddrPort][]*port{},
		held:     heldPackets{byChain: map[holdChain]*backlog{}, byNamespace: map[string]int{}},
		activity: activity{active: map[api.Key]*service{}, draining: map[api.Key]*service{}},
	}
}

// relist replaces all Services.
func (s *state) relist(all []api.Object, now time.Time) {
	gone := maps.Clone(s.services)
	for _, o := range all {
		s.observe(api.KeyOf(o), o, now)
		delete(gone, api.KeyOf(o))
	}
	for key := range gone {
		s.observe(key, nil, now)
	}
}

// observe records a changed Service, or its deletion if o is nil.
func (s *state) observe(key api.Key, o api.Object, now time.Time) {
	tracked := s.services[key]
	if tracked != nil {
		s.unindex(tracked)
	}
	svc, _ := o.(*corev1.Service)
	if svc == nil || sleep.MarkerOf(svc).Phase == "" {
		if tracked != nil {
			delete(s.services, key)
			s.setActive(tracked, false)
		}
		return
	}
	if tracked == nil {
		tracked = &service{key: key}
		s.services[key] = tracked
	}
	if id := sleep.IDOf(svc); id != tracked.id {
		tracked.id = id
		s.report.stale = true
	}
	tracked.created = svc.CreationTimestamp.Time
	tracked.version = api.VersionOf(svc)
	tracked.marker = sleep.MarkerOf(svc)
	s.index(tracked, svc)
	if tracked.marker.Phase != sleep.Sleeping {
		s.activity.sampleBy(now.Add(sampleInterval(tracked)))
	}
}

func (s *state) index(tracked *service, svc *corev1.Service) {
	if tracked.marker.Phase != sleep.Sleeping {
		s.running[tracked.key] = tracked
	}
	if tracked.marker.Phase == sleep.Draining {
		s.activity.draining[tracked.key] = tracked
	}
	for _, family := range s.families {
		s.indexPorts(tracked, family, svc)
	}
}

// indexPorts records every address and port at which clients reach the Service over TCP.
func (s *state) indexPorts(tracked *service, family clusternet.Family, svc *corev1.Service) {
	// Only the addresses and ports matter here, so no EndpointSlices, node name or zone are passed.
	for _, spec := range ruleset.ComputeFor(family, svc, nil, "", "").Ports {
		if spec.Proto != ruleset.TCP {
			continue
		}
		p := &port{service: tracked, chain: holdChain{family, spec.HoldChain()}}
		for _, f := range spec.Fronts {
			addr := f.Addr.IP()
			if addr == s.public && s.private.IsValid() {
				p.destinations = append(p.destinations, netip.AddrPortFrom(s.private, f.Port))
			}
			if addr.IsUnspecified() {
				addr = family.Unspecified()
			}
			p.destinations = append(p.destinations, netip.AddrPortFrom(addr, f.Port))
		}
		for _, to := range p.destinations {
			s.ports[to] = append(s.ports[to], p)
			slices.SortFunc(s.ports[to], func(a, b *port) int {
				return cmp.Or(a.service.created.Compare(b.service.created), a.service.key.Compare(b.service.key))
			})
		}
		tracked.ports = append(tracked.ports, p)
	}
}

func (s *state) unindex(v *service) {
	delete(s.running, v.key)
	delete(s.activity.draining, v.key)
	for _, p := range v.ports {
		for _, to := range p.destinations {
			s.ports[to] = slices.DeleteFunc(s.ports[to], func(o *port) bool { return o == p })
			if len(s.ports[to]) == 0 {
				delete(s.ports, to)
			}
		}
	}
	v.ports = nil
}

// portAt returns the port that receives connections to a destination, or nil.
func (s *state) portAt(to netip.AddrPort) *port {
	nodePort := netip.AddrPortFrom(clusternet.FamilyOf(to.Addr()).Unspecified(), to.Port())
	for _, key := range []netip.AddrPort{to, nodePort} {
		if ports := s.ports[key]; len(ports) > 0 {
			return ports[0] // the oldest Service wins a conflict
		}
	}
	return nil
}

func (s *state) needsQueue() bool { return len(s.services) > 0 || s.held.count > 0 }

func (s *state) mayListen(now time.Time) bool { return !now.Before(s.listenAt) }

// listened handles the result of opening the queue. While a node reports an error, no workload sleeps.
func (s *state) listened(err error, now time.Time) {
	s.report.problem = ""
	s.report.stale = true
	s.listenAt = time.Time{}
	if err != nil {
		s.report.problem = err.Error()
		s.listenAt = now.Add(listenRetry)
	}
}

// clearUnusedReport empties the report once no Service can sleep.
func (s *state) clearUnusedReport() {
	if len(s.services) == 0 && (s.report.problem != "" || s.report.drainedVersion != 0) {
		s.report.problem = ""
		s.report.drainedVersion = 0
		s.report.stale = true
		s.listenAt = time.Time{}
	}
}

// nextDeadline returns when a packet expires, or a sample or an attempt to open the queue is due; zero means never.
func (s *state) nextDeadline() time.Time {
	at := earliest(s.listenAt, s.held.nextExpiry)
	if s.activity.sampling {
		return at
	}
	return earliest(at, s.activity.nextSample)
}

// earliest ignores a zero time.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
