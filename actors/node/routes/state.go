package routes

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/nodeaddress"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// The delays of the state machine.
const (
	settleFor = 50 * time.Millisecond // between a change in the kernel and the read, because more may follow
	retryMin  = 200 * time.Millisecond
	retryMax  = 30 * time.Second
)

// Reading the kernel takes time for each node. Beyond manyNodes, reads are therefore further
// apart, and changes of Nodes share them.
const (
	manyNodes     = 100
	settlePerNode = settleFor / manyNodes
	settleMax     = time.Second
)

// quietRetries is how often the routes wait for their source address before that is logged.
const quietRetries = 5

// phase is the state of the synchronization with the kernel.
type phase uint8

const (
	idle    phase = iota
	reading       // a read is in flight
	writing       // a change is in flight
	waiting       // a read or change has failed, and is retried later
)

// state is the actor's state machine. Its methods read no clock and do no I/O; they return effects to execute.
type state struct {
	node   string
	nodes  map[string]pathset.Machine // with an address and a pod CIDR
	meshed bool                       // the WireGuard mesh carries the traffic of all nodes

	phase             phase
	stale             bool              // the actual or desired routes may have changed since the last read
	readScheduled     bool              // a read is scheduled
	pacing            bool              // that read is due within settleMax, and changes of Nodes wait for it
	inSync            bool              // the kernel had the desired routes, which have not changed since
	fails             int               // consecutive
	mtu               int               // as last sent to the machine actor
	mtuKnown          bool              // mtu is valid
	loggedUnreachable map[string]string // the last logged cause, by node
	prober            prober
}

// effect is an action that the state machine returns for the actor to execute.
type effect interface{ effect() }

type (
	read       struct{}
	write      struct{ change pathset.Change }
	sendMTU    struct{ mtu int }
	logNoRoute struct{ machine, why string }
	logRepair  struct{}
	wait       struct{ delay time.Duration }
	probe      struct {
		number   int
		question pathset.Question
	}
	sendMode      struct{ mode string }
	scheduleProbe struct {
		delay   time.Duration
		message inquire
	}
)

func (read) effect()          {}
func (write) effect()         {}
func (sendMTU) effect()       {}
func (logNoRoute) effect()    {}
func (logRepair) effect()     {}
func (wait) effect()          {}
func (probe) effect()         {}
func (sendMode) effect()      {}
func (scheduleProbe) effect() {}

func newState(node string) *state {
	return &state{node: node, nodes: map[string]pathset.Machine{}, loggedUnreachable: map[string]string{}}
}

// replaceAll applies a full list of Nodes and the Mesh.
func (s *state) replaceAll(objects []api.Object) []effect {
	s.nodes = map[string]pathset.Machine{}
	s.meshed = slices.ContainsFunc(objects, carriesTraffic)
	for _, o := range objects {
		if n, ok := o.(*corev1.Node); ok {
			if m, ok := machineOf(n); ok {
				s.nodes[m.Name] = m
			}
		}
	}
	return s.desiredChanged()
}

// follow applies watch events. Most changes of Nodes do not affect routes.
func (s *state) follow(changes []feed.ObjectChange) []effect {
	same := true
	for _, c := range changes {
		if c.Key == mesh.ObjectKey {
			meshed := carriesTraffic(c.Object)
			same = same && s.meshed == meshed
			s.meshed = meshed
			continue
		}
		was := s.nodes[c.Key.Name]
		delete(s.nodes, c.Key.Name)
		if n, ok := c.Object.(*corev1.Node); ok {
			if m, ok := machineOf(n); ok {
				s.nodes[m.Name] = m
			}
		}
		same = same && was == s.nodes[c.Key.Name]
	}
	if same {
		return nil
	}
	return s.desiredChanged()
}

// carriesTraffic reports whether o is the Mesh object, in a phase in which pod traffic uses the mesh.
func carriesTraffic(o api.Object) bool {
	m, ok := o.(*troupev1.Mesh)
	return ok && (m.Spec.Phase == troupev1.MeshOn || m.Spec.Phase == troupev1.MeshStopping)
}

// machineOf extracts a Node's routing information. It returns false without an IPv4 InternalIP and pod CIDR.
func machineOf(n *corev1.Node) (m pathset.Machine, ok bool) {
	i := slices.IndexFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Type == corev1.NodeInternalIP })
	pods, err := netip.ParsePrefix(n.Spec.PodCIDR)
	if i < 0 || err != nil || !pods.Addr().Is4() {
		return m, false
	}
	addr, err := netip.ParseAddr(n.Status.Addresses[i].Address)
	if err != nil || !addr.Is4() {
		return m, false
	}
	agent, _ := netip.ParseAddrPort(api.AddressOf(n)) // a single node has none
	mode := n.Labels[api.PodNetworkLabel]
	announced, _ := mesh.AnnouncementOf(n) // the node's WireGuard settings, if it has any
	return pathset.Machine{
		Addr6: nodeaddress.Host(n, clusternet.IPv6), Pods6: clusternet.IPv6.PodCIDR(n).Masked(),
		Name: n.Name, Addr: addr, Pods: pods.Masked(), Agent: agent, Tunnelled: mode == api.PodNetworkTunnel, Joining: mode == "",
		Meshed: addr == mesh.Address(pods), MeshMTU: announced.MTU,
	}, true
}

// desiredChanged starts a sync after a change of the desired routes.
func (s *state) desiredChanged() []effect {
	s.stale = true
	s.inSync = false
	s.fails = 0
	if s.phase == idle && !s.pacing || s.phase == waiting {
		return s.read()
	}
	return nil // stale is set, so a later read picks up the change
}

// kernelChanged handles a change in the kernel.
func (s *state) kernelChanged() []effect {
	s.stale = true
	return s.scheduleRead()
}

// scheduleRead schedules a read if the state is stale.
func (s *state) scheduleRead() []effect {
	if !s.stale || s.readScheduled || s.phase != idle {
		return nil
	}
	s.readScheduled = true
	s.pacing = len(s.nodes) > manyNodes
	delay := max(settleFor, time.Duration(len(s.nodes))*settlePerNode)
	return []effect{wait{min(delay, settleMax)}}
}

// readDue starts the scheduled read. If a call is in flight, the read follows later.
func (s *state) readDue() []effect {
	s.readScheduled, s.pacing = false, false
	if s.phase == idle || s.phase == waiting {
		return s.read()
	}
	return nil
}

func (s *state) read() []effect {
	s.phase, s.stale = reading, false
	return []effect{read{}}
}

// failed schedules a retry with backoff.
func (s *state) failed() []effect {
	s.fails++
	s.phase, s.stale = waiting, true
	if s.readScheduled {
		return nil
	}
	s.readScheduled = true
	return []effect{wait{backoff.Delay(s.fails, retryMin, retryMax)}}
}

// readDone compares the actual routes with the desired ones, and writes the difference.
func (s *state) readDone(m seen) []effect {
	if s.phase != reading {
		return nil
	}
	if m.err != nil {
		return s.failed()
	}
	desired := s.desired(m)
	todo := append(s.setMTU(desired.MTU), s.logUnreachable(desired.Unreached)...)
	todo = append(todo, s.prober.setNeighbors(s.nodes[s.node], s.probeTargets(m.links))...)
	diff := pathset.Diff(m.paths, desired.Paths)
	if diff.Empty() {
		s.phase = idle
		s.inSync = true
		s.fails = 0
		return append(todo, s.scheduleRead()...)
	}
	if s.inSync { // the desired routes are unchanged, so another process changed the kernel's
		s.inSync = false
		todo = append(todo, logRepair{})
	}
	s.phase = writing
	return append(todo, write{diff})
}

// desired returns the desired routes: none while this node lacks an address or a pod CIDR.
func (s *state) desired(host seen) pathset.Desired {
	own, ok := s.localNode()
	if !ok {
		return pathset.Desired{Paths: pathset.None()}
	}
	if !host.ipv6 {
		own.Pods6 = netip.Prefix{}
	}
	return pathset.For(own, s.otherNodes(), host.links)
}

// probeTargets returns the neighbors with which to test whether pod traffic passes without a tunnel.
func (s *state) probeTargets(links []pathset.Link) []pathset.Question {
	own, ok := s.localNode()
	if !ok {
		return nil
	}
	return pathset.Questions(own, s.otherNodes(), links)
}

func (s *state) localNode() (pathset.Machine, bool) {
	own, ok := s.nodes[s.node]
	own.Meshed = own.Meshed || s.meshed
	return own, ok
}

func (s *state) otherNodes() (others []pathset.Machine) {
	for name, m := range s.nodes {
		if name != s.node {
			others = append(others, m)
		}
	}
	return others
}

// awaitsAddress reports whether err is expected: a new node can see the other nodes before its
// runtime has added the address that is the source of the routes. If that lasts, it is a failure.
func (s *state) awaitsAddress(err error) bool {
	return errors.Is(err, container.ErrNotReady) && s.fails < quietRetries
}

// writeDone handles the result of a change, and reads the routes back.
func (s *state) writeDone(err error) []effect {
	if s.phase != writing {
		return nil
	}
	if err != nil {
		return s.failed()
	}
	return s.read()
}

// setMTU reports a changed MTU.
func (s *state) setMTU(mtu int) []effect {
	if s.mtuKnown && s.mtu == mtu {
		return nil
	}
	s.mtuKnown, s.mtu = true, mtu
	return s.reportMTU()
}

// reportMTU sends the MTU to the machine actor, if it is known.
func (s *state) reportMTU() []effect {
	if !s.mtuKnown {
		return nil
	}
	return []effect{sendMTU{s.mtu}}
}

// logUnreachable logs each node without a route, once per cause.
func (s *state) logUnreachable(unreached map[string]string) (todo []effect) {
	for _, name := range slices.Sorted(maps.Keys(unreached)) {
		if s.loggedUnreachable[name] != unreached[name] {
			todo = append(todo, logNoRoute{name, unreached[name]})
		}
	}
	s.loggedUnreachable = unreached
	return todo
}
