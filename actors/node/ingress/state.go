package ingress

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const nodes = "nodes"

const (
	retryMin = 50 * time.Millisecond
	retryMax = 10 * time.Second
	// portCheck is how often a port that a host process uses is tried again.
	portCheck = 2 * time.Second
	// startupReserve is how long a starting agent leaves a port to the host process that had it
	// before, because after a reboot that process may start later.
	startupReserve = time.Minute
	// stableAfter is how long the proxy must run before earlier failures are forgotten.
	stableAfter = time.Minute
)

// state decides what the proxy is sent. Its methods read no clock and do no I/O.
type state struct {
	node     string
	disabled bool
	settings table.Settings
	hub      *journal.Hub
	plan     *ingress.Plan // computes the proxy's route table from the watched objects
	proxy    proxyState
}

type proxyState struct {
	applying       bool     // an update is in flight
	backingOff     bool     // waiting to retry after a failure
	forceUpdate    bool     // the next update is sent even if nothing has changed
	needsFullTable bool     // the next update must hold the whole table
	running        bool     // a proxy may be running
	ports          []uint16 // that the last update asked for
	// yielded are the ports that the last update left closed, each with the pod, Service or host process that uses
	// it.
	yielded map[uint16]string
	// reserved are the ports that a host process had before the agent started.
	reserved []uint16

	failures int
	failedAt time.Time
}

// newState assumes that the previous agent left a proxy running, and reads its port conflicts from the Node.
func newState(node string, disabled bool, settings table.Settings, hub *journal.Hub) *state {
	s := &state{node: node, disabled: disabled, settings: settings, hub: hub, proxy: proxyState{running: true}}
	if n := s.ownNode(); n != nil {
		s.proxy.yielded = ingressapi.NodeStatusOf(n).Conflicts
	}
	for port, holder := range s.proxy.yielded {
		if holder == ingress.HostProcess {
			s.proxy.reserved = append(s.proxy.reserved, port)
		}
	}
	s.relist()
	return s
}

func (s *state) ownNode() *corev1.Node { return journal.MustGet[*corev1.Node](s.hub, "", s.node) }

func (s *state) nodes() []*corev1.Node { return journal.MustList[*corev1.Node](s.hub, "") }

// relist starts an empty plan, which the caller then fills.
func (s *state) relist() {
	s.plan = ingress.NewPlan(s.node, reconcile.Lookup(s.hub))
	s.proxy.needsFullTable = true
}

// beginStop reports whether there may be a proxy to stop, and if so records the call as in flight.
func (p *proxyState) beginStop() bool {
	p.ports, p.yielded = nil, nil
	if !p.running {
		return false
	}
	p.applying = true
	p.running = false
	p.needsFullTable = true
	return true
}

// beginUpdate returns what has changed for the proxy, or nil. It records the update as in flight.
func (s *state) beginUpdate() *table.Update {
	proxy := &s.proxy
	update, changed := s.plan.Flush(proxy.needsFullTable)
	update.Settings = s.settings
	var ports []uint16
	yielded := map[uint16]string{}
	for _, l := range s.plan.Listeners() {
		if holder := s.plan.Holder(l.Port, proxy.yielded[l.Port], s.nodes); holder != "" {
			yielded[l.Port] = holder
		} else if slices.Contains(proxy.reserved, l.Port) {
			yielded[l.Port] = ingress.HostProcess
		} else {
			update.Listeners = append(update.Listeners, l)
			ports = append(ports, l.Port)
		}
	}
	samePorts := slices.Equal(ports, proxy.ports) && maps.Equal(yielded, proxy.yielded)
	if !changed && !proxy.forceUpdate && samePorts {
		return nil
	}
	proxy.applying = true
	proxy.running = true
	proxy.needsFullTable = false
	proxy.forceUpdate = false
	proxy.ports = ports
	proxy.yielded = yielded
	return update
}

// statusAfter returns the node's status after an update, or after stopping the proxy.
func (s *state) statusAfter(result ingress.Applied, err error) ingressapi.NodeStatus {
	status := ingressapi.NodeStatus{Disabled: s.disabled, Ports: result.Listening, Conflicts: map[uint16]string{}}
	maps.Copy(status.Conflicts, s.proxy.yielded)
	for _, port := range result.InUse {
		status.Conflicts[port] = ingress.HostProcess
	}
	if err != nil {
		status.Ports = nil
		status.Error = err.Error()
	}
	return status
}

// failed starts a backoff, and returns its duration. The retry sends the whole table.
func (p *proxyState) failed(now time.Time) time.Duration {
	if now.Sub(p.failedAt) > stableAfter {
		p.failures = 0
	}
	p.failures++
	p.failedAt = now
	p.needsFullTable = true
	p.backingOff = true
	return backoff.Delay(p.failures, retryMin, retryMax)
}
