package ingress

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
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

// state is the actor's state machine. Its methods read no clock and do no I/O.
type state struct {
	node     string
	disabled bool
	settings table.Settings
	lookup   ingress.Lookup
	nodes    func() []*corev1.Node
	plan     *ingress.Plan // computes the proxy's route table from the watched objects

	proxy  proxyState
	report reportState
	drains drainState
	host   hostState
}

type proxyState struct {
	applying       bool     // an update is in flight
	backingOff     bool     // waiting to retry after a failure
	timer          uint64   // identifies the retryApply that is due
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

// reportState tracks the writing of the proxy's status to an annotation of the Node.
type reportState struct {
	status   *ingressapi.NodeStatus // nil before the first update has ended
	busy     bool                   // a write is in flight, or its retry is not due yet
	failures int
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	applyUpdate struct{ update *table.Update }
	stopProxy   struct{}
	commit      struct{ change command.Change }
	warn        struct{ text, reason string }
	send        struct {
		to      *actor.PID
		message any
	}
	wait struct {
		delay   time.Duration
		message any
	}
)

func (applyUpdate) effect() {}
func (stopProxy) effect()   {}
func (commit) effect()      {}
func (warn) effect()        {}
func (send) effect()        {}
func (wait) effect()        {}

// newState assumes that the previous agent left a proxy running, and reads its port conflicts from the Node.
func newState(node string, disabled bool, settings table.Settings, lookup ingress.Lookup, nodes func() []*corev1.Node) *state {
	s := &state{node: node, disabled: disabled, settings: settings, lookup: lookup, nodes: nodes, proxy: proxyState{running: true}}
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

func (s *state) ownNode() *corev1.Node {
	n, _ := s.lookup(api.Key{Resource: nodes, Name: s.node}).(*corev1.Node)
	return n
}

// relist starts an empty plan, which the caller then fills.
func (s *state) relist() {
	s.plan = ingress.NewPlan(s.node, s.lookup)
	s.proxy.needsFullTable = true
}

// next returns what to do after any message.
func (s *state) next() []effect {
	// Drains are checked before sync, because a new update blocks them, and after it, because it flushes the plan.
	return slices.Concat(s.releaseDrains(), s.sync(), s.releaseDrains(), s.scan(), s.writeStatus())
}

// sync sends the proxy what has changed.
func (s *state) sync() []effect {
	proxy := &s.proxy
	if proxy.applying || proxy.backingOff {
		return nil
	}
	if s.plan.Empty() {
		proxy.ports, proxy.yielded = nil, nil
		if !proxy.running {
			return nil
		}
		proxy.applying = true
		proxy.running = false
		proxy.needsFullTable = true
		return []effect{stopProxy{}}
	}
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
	return []effect{applyUpdate{update}}
}

// applied handles the result of an update, or of stopping the proxy.
func (s *state) applied(m applied, now time.Time) (todo []effect) {
	proxy := &s.proxy
	proxy.applying = false
	if errors.Is(m.err, ingress.ErrNeedsTable) {
		proxy.needsFullTable = true
		return nil
	}
	status := ingressapi.NodeStatus{Disabled: s.disabled, Ports: m.result.Listening, Conflicts: map[uint16]string{}}
	maps.Copy(status.Conflicts, proxy.yielded)
	for _, port := range m.result.InUse {
		status.Conflicts[port] = ingress.HostProcess
	}
	switch {
	case m.err != nil:
		status.Ports = nil
		status.Error = m.err.Error()
		proxy.running = true // a failed stop may have left it running
		todo = s.failed(now)
	case len(m.result.InUse) > 0:
		todo = s.retryAfter(portCheck)
	}
	return append(todo, s.setStatus(status)...)
}

func (s *state) proxyLost(now time.Time) []effect {
	return append(s.failed(now), warn{"the ingress proxy exited, restarting it", "its control connection closed"})
}

// failed schedules a retry with backoff, which sends the whole table.
func (s *state) failed(now time.Time) []effect {
	p := &s.proxy
	if now.Sub(p.failedAt) > stableAfter {
		p.failures = 0
	}
	p.failures++
	p.failedAt = now
	p.needsFullTable = true
	p.backingOff = true
	return s.retryAfter(backoff.Delay(p.failures, retryMin, retryMax))
}

func (s *state) retryAfter(d time.Duration) []effect {
	s.proxy.timer++
	return []effect{wait{d, retryApply{s.proxy.timer}}}
}

func (s *state) retryApply(m retryApply) {
	if m.timer == s.proxy.timer {
		s.proxy.backingOff, s.proxy.forceUpdate = false, true
	}
}

// setStatus records a new status, and logs the problems that the previous status did not have.
func (s *state) setStatus(status ingressapi.NodeStatus) (todo []effect) {
	var previous ingressapi.NodeStatus
	if s.report.status != nil {
		previous = *s.report.status
	}
	if status.Error != "" && status.Error != previous.Error {
		todo = append(todo, warn{"cannot run the ingress proxy", status.Error})
	}
	for _, port := range slices.Sorted(maps.Keys(status.Conflicts)) {
		if holder := status.Conflicts[port]; holder != previous.Conflicts[port] {
			todo = append(todo, warn{"the ingress does not serve one of its ports", fmt.Sprintf("%s uses port %d", holder, port)})
		}
	}
	s.report.status = &status
	return todo
}

// writeStatus updates the Node's annotation. Until the first update has ended, the annotation
// of the previous agent stays, because its proxy is still serving.
func (s *state) writeStatus() []effect {
	r := &s.report
	if r.status == nil || r.busy {
		return nil
	}
	status := *r.status
	if s.host.watched && !s.plan.Empty() {
		if !s.host.scannedOnce {
			return nil
		}
		status.Addresses = s.host.addresses
	}
	node := s.ownNode()
	want := status.Annotation()
	if node == nil || node.Annotations[ingressapi.NodeAnnotation] == want {
		return nil
	}
	updated := node.DeepCopy()
	metav1.SetMetaDataAnnotation(&updated.ObjectMeta, ingressapi.NodeAnnotation, want)
	if want == "" {
		delete(updated.Annotations, ingressapi.NodeAnnotation)
	}
	r.busy = true
	return []effect{commit{command.Replace(node, updated)}}
}

// reported handles the result of writeStatus.
func (s *state) reported(results []command.Result, err error) (todo []effect) {
	r := &s.report
	if err == nil {
		err = results[0].Err // the commit has one change
	}
	if err == nil {
		r.busy, r.failures = false, 0
		return nil
	}
	r.failures++
	if r.failures == 1 && !apierrors.IsConflict(err) {
		todo = append(todo, warn{"failed to report the ingress status", err.Error()})
	}
	return append(todo, wait{backoff.Delay(r.failures, retryMin, retryMax), retryReport{}})
}
