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
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// The delays of the state machine.
const (
	settleFor = 50 * time.Millisecond // after a change of the kernel, until it is looked at: there may be more
	retryMin  = 200 * time.Millisecond
	retryMax  = 30 * time.Second // between two tries of what fails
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

// phase is where the kernel stands.
type phase uint8

const (
	idle    phase = iota
	reading       // it is being read
	writing       // a change is under way
	waiting       // it could not be read or changed, and is tried again later
)

// state is the actor's whole memory. Its methods read no clock and do no I/O;
// they return what must happen next.
type state struct {
	node   string
	nodes  map[string]pathset.Machine // with an address and a pod CIDR
	meshed bool                       // the WireGuard mesh carries the traffic of all nodes

	phase   phase
	stale   bool // the kernel, or what is wanted of it, may be another than when it was last read
	looking bool // a look is due
	pacing  bool // that look is due within settleMax, and changes of Nodes wait for it
	settled bool // the kernel had what is wanted, and that is wanted still
	fails   int  // times in a row
	mtu     int  // that the machine's actor was told
	known   bool // mtu is
	noted   map[string]string
	asking  asking
}

// effect is something to do.
type effect interface{ effect() }

type (
	read     struct{}
	write    struct{ change pathset.Change }
	tell     struct{ mtu int }
	note     struct{ machine, why string }
	repaired struct{}
	wait     struct{ delay time.Duration }
	ask      struct {
		number   int
		question pathset.Question
	}
	say  struct{ way string }
	rest struct {
		delay time.Duration
		until inquire
	}
)

func (read) effect()     {}
func (write) effect()    {}
func (tell) effect()     {}
func (note) effect()     {}
func (repaired) effect() {}
func (wait) effect()     {}
func (ask) effect()      {}
func (say) effect()      {}
func (rest) effect()     {}

func newState(node string) *state {
	return &state{node: node, nodes: map[string]pathset.Machine{}, noted: map[string]string{}}
}

// all takes all nodes that there are.
func (s *state) all(objects []api.Object) []effect {
	s.nodes, s.meshed = map[string]pathset.Machine{}, slices.ContainsFunc(objects, carriesTraffic)
	for _, o := range objects {
		if n, ok := o.(*corev1.Node); ok {
			if m, ok := machineOf(n); ok {
				s.nodes[m.Name] = m
			}
		}
	}
	return s.wanted()
}

// follow takes what has changed. Most changes of nodes are none of machines'.
func (s *state) follow(changes []feed.ObjectChange) []effect {
	same := true
	for _, c := range changes {
		if c.Key == mesh.ObjectKey {
			same, s.meshed = same && s.meshed == carriesTraffic(c.Object), carriesTraffic(c.Object)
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
	return s.wanted()
}

// carriesTraffic reports whether o is the Mesh object, in a phase in which pod traffic uses the mesh.
func carriesTraffic(o api.Object) bool {
	m, ok := o.(*troupev1.Mesh)
	return ok && (m.Spec.Phase == troupev1.MeshOn || m.Spec.Phase == troupev1.MeshStopping)
}

// machineOf is what a Node object says of its machine; false while it says too little.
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
	agent, _ := netip.ParseAddrPort(api.AddressOf(n)) // a machine that is alone has none
	way := n.Labels[api.PodNetworkLabel]
	announced, _ := mesh.AnnouncementOf(n)
	return pathset.Machine{
		Addr6: nodeaddress.Host(n, clusternet.IPv6), Pods6: clusternet.IPv6.PodCIDR(n).Masked(),
		Name: n.Name, Addr: addr, Pods: pods.Masked(), Agent: agent, Tunnelled: way == api.PodNetworkTunnel, Joining: way == "",
		Meshed: addr == mesh.Address(pods), MeshMTU: announced.MTU,
	}, true
}

// wanted: another thing is wanted of the kernel than before.
func (s *state) wanted() []effect {
	s.stale, s.settled, s.fails = true, false, 0
	if s.phase == idle && !s.pacing || s.phase == waiting {
		return s.read()
	}
	return nil
}

// touched: the kernel has changed.
func (s *state) touched() []effect {
	s.stale = true
	return s.again()
}

// again looks at the kernel soon, if it may be another.
func (s *state) again() []effect {
	if !s.stale || s.looking || s.phase != idle {
		return nil
	}
	s.looking, s.pacing = true, len(s.nodes) > manyNodes
	return []effect{wait{min(max(settleFor, time.Duration(len(s.nodes))*settlePerNode), settleMax)}}
}

// look: it is time to do so, unless the kernel is busy still; then it is looked
// at afterwards.
func (s *state) look() []effect {
	s.looking, s.pacing = false, false
	if s.phase == idle || s.phase == waiting {
		return s.read()
	}
	return nil
}

func (s *state) read() []effect {
	s.phase, s.stale = reading, false
	return []effect{read{}}
}

// failed tries again later.
func (s *state) failed() []effect {
	s.fails++
	s.phase, s.stale = waiting, true
	if s.looking {
		return nil
	}
	s.looking = true
	return []effect{wait{min(retryMin<<min(s.fails-1, 10), retryMax)}}
}

// seen compares what the kernel has with what nodes ask for.
func (s *state) seen(m seen) []effect {
	if s.phase != reading {
		return nil
	}
	if m.err != nil {
		return s.failed()
	}
	w := s.desired(m)
	todo := append(s.learn(w.MTU), s.notes(w.Unreached)...)
	todo = append(todo, s.asking.of(s.nodes[s.node], s.questions(m.links))...)
	c := pathset.Diff(m.paths, w.Paths)
	if c.Empty() {
		s.phase, s.settled, s.fails = idle, true, 0
		return append(todo, s.again()...)
	}
	if s.settled {
		s.settled = false
		todo = append(todo, repaired{})
	}
	s.phase = writing
	return append(todo, write{c})
}

// desired is nothing while this machine itself has no part of the pod network.
func (s *state) desired(host seen) pathset.Desired {
	own, ok := s.own()
	if !ok {
		return pathset.Desired{Paths: pathset.None()}
	}
	if !host.ipv6 {
		own.Pods6 = netip.Prefix{}
	}
	return pathset.For(own, s.others(), host.links)
}

func (s *state) questions(links []pathset.Link) []pathset.Question {
	own, ok := s.own()
	if !ok {
		return nil
	}
	return pathset.Questions(own, s.others(), links)
}

func (s *state) own() (pathset.Machine, bool) {
	own, ok := s.nodes[s.node]
	own.Meshed = own.Meshed || s.meshed
	return own, ok
}

func (s *state) others() (others []pathset.Machine) {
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

// changed: the kernel took the change, or did not. What came of it is read.
func (s *state) changed(err error) []effect {
	if s.phase != writing {
		return nil
	}
	if err != nil {
		return s.failed()
	}
	return s.read()
}

// learn tells of another MTU.
func (s *state) learn(mtu int) []effect {
	if s.known && s.mtu == mtu {
		return nil
	}
	s.known, s.mtu = true, mtu
	return s.ask()
}

// ask tells the MTU, as soon as it is known.
func (s *state) ask() []effect {
	if !s.known {
		return nil
	}
	return []effect{tell{s.mtu}}
}

// notes tells of machines without a path, once.
func (s *state) notes(unreached map[string]string) (todo []effect) {
	for _, name := range slices.Sorted(maps.Keys(unreached)) {
		if s.noted[name] != unreached[name] {
			todo = append(todo, note{name, unreached[name]})
		}
	}
	s.noted = unreached
	return todo
}
