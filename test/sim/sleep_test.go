package sim

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	nodesleep "github.com/troupe-sh/troupe/actors/node/sleep"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/hold"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// A Deployment sleeps, that is, scales to zero, after sleepAfter without connections. Each node's nftables table then
// sends the Service's traffic to a hold chain, which queues SYNs while the Deployment wakes. A connection may be
// refused only after hold.Timeout (2 minutes). newFiveNodes (cluster_test.go) simulates the cluster, hub() is its
// committed state, and converge runs it until a check passes.

const sleepAfter = 8 * time.Second

var (
	sleeperKey        = api.Key{Resource: deployments, Namespace: "default", Name: "sleeper"}
	sleeperServiceKey = api.Key{Resource: "services", Namespace: "default", Name: "sleeper"}
)

// TestSleep connects to a Deployment that scales to zero, from all five nodes, mostly while it is
// about to sleep, and under the faults of [TestCluster]. No connection may be refused early or
// lost, and no connection may be cut by the sleep unless its node was unreachable.
//
// A world takes twice as long as one of TestCluster, so a run of many seeds uses every fourth.
func TestSleep(t *testing.T) {
	const notReadyTwiceSeed = 17984287680280 // a pod is marked not ready again after a change of leader
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%4 != 0 {
			return
		}
		f := newFiveNodes(w)
		s := &sleeper{fiveNodes: f, unreachableAt: map[string]time.Duration{}, stopped: map[types.UID]bool{}}
		for _, m := range f.members {
			m.packets = &packets{m: m.machine, s: s}
		}
		f.start()
		w.Check(s.observe)
		s.deploy()
		f.converge(s.checkAsleep)
		d := newClusterInjector(f)
		for range 4 + w.Rand().IntN(4) {
			if w.Rand().IntN(2) == 0 {
				d.act()
			}
			for range 1 + w.Rand().IntN(3) {
				pick(w, f.members).packets.connect()
				w.Run(w.between(0, 150*time.Millisecond))
			}
			// Wait until the Deployment has woken and begins to sleep again, so that the next connections race with
			// that.
			w.Until(3*sleepAfter, func() bool { return s.phase == sleep.Awake })
			w.Until(3*sleepAfter, func() bool { return s.phase != sleep.Awake })
			w.Run(w.delay(200*time.Millisecond, time.Second, 4*time.Second))
		}
		d.quiesce()
		f.converge(s.checkAsleep)
		served := s.served
		pick(w, slices.DeleteFunc(slices.Clone(f.members), func(m *member) bool { return m.lost })).packets.connect()
		f.converge(s.checkAsleep)
		if s.served != served+1 {
			w.Failf("a connection after the last fault was not served")
		}
	}, notReadyTwiceSeed)
}

// sleeper is the workload, as the journal shows it, and its clients.
type sleeper struct {
	*fiveNodes
	address       netip.AddrPort
	seq           uint64
	phase         sleep.Phase
	asleep        bool
	asleepAt      time.Duration
	unreachableAt map[string]time.Duration // when each node was last unreachable; -1: it still is
	stopped       map[types.UID]bool       // pods that were deleted during a sleep
	clients       []*client                // that have not finished
	ports         uint16
	served        int
}

// client is one TCP connection.
type client struct {
	from    *packets
	boot    int
	port    uint16
	started time.Duration
	open    bool
	pod     types.UID // empty: the backend's address belonged to no pod
}

// deploy creates the Service and the Deployment. On SIGTERM, the image app:1 exits immediately, and slow:1 after 3
// seconds.
func (s *sleeper) deploy() {
	labels := map[string]string{"app": "sleeper"}
	s.converge(func() error {
		if s.user.get(sleeperServiceKey) == nil {
			s.user.create(&corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "sleeper"},
				Spec:       corev1.ServiceSpec{Selector: labels, Ports: []corev1.ServicePort{{Port: 80}}},
			}, desired{})
			return fmt.Errorf("%s does not exist", sleeperServiceKey)
		}
		return nil
	})
	s.address = netip.AddrPortFrom(netip.MustParseAddr(s.user.get(sleeperServiceKey).(*corev1.Service).Spec.ClusterIP), 80)
	s.user.create(&appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "sleeper", Annotations: map[string]string{sleep.AfterAnnotation: sleepAfter.String()}},
		Spec: appsv1.DeploymentSpec{
			Replicas: new(int32(1 + s.w.Rand().IntN(2))), Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: labels},
				Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: pick(s.w, []string{"app:1", "slow:1"})}}},
			},
		},
	}, desired{})
}

func (s *sleeper) pods() (pods []*corev1.Pod) {
	for _, r := range s.hub().List("pods", "default") {
		pods = append(pods, s.audit.object(r).(*corev1.Pod))
	}
	return pods
}

// observe follows the journal, and fails if the sleep stops a pod that has a connection.
func (s *sleeper) observe() error {
	if s.hub().Seq() == s.seq {
		return nil
	}
	s.seq = s.hub().Seq()
	for _, r := range s.hub().List("nodes", "") {
		if !slices.ContainsFunc(s.audit.object(r).(*corev1.Node).Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status != corev1.ConditionUnknown
		}) {
			s.unreachableAt[r.Key.Name] = -1
		} else if s.unreachableAt[r.Key.Name] < 0 {
			s.unreachableAt[r.Key.Name] = s.w.now
		}
	}
	if svc, ok := s.user.get(sleeperServiceKey).(*corev1.Service); ok {
		s.phase = sleep.MarkerOf(svc).Phase
	}
	d, was := s.user.get(sleeperKey), s.asleep
	if s.asleep = d != nil && sleep.Asleep(d); s.asleep && !was {
		s.asleepAt = s.w.now
	}
	for _, p := range s.pods() {
		if _, known := s.stopped[p.UID]; !known && p.DeletionTimestamp != nil {
			s.stopped[p.UID] = s.asleep && !s.wasUnreachable(p.Spec.NodeName)
		}
	}
	return s.checkNoConnectionIsCut()
}

// wasUnreachable reports whether the leader may have decided on the last sleep without a node.
func (s *sleeper) wasUnreachable(node string) bool {
	at, ever := s.unreachableAt[node]
	return ever && (at < 0 || at > s.asleepAt-sleepAfter)
}

func (s *sleeper) checkNoConnectionIsCut() error {
	for _, c := range s.clients {
		if c.open && c.alive() && s.stopped[c.pod] && !s.wasUnreachable(c.from.m.name) {
			return fmt.Errorf("the connection from %s port %d leads to pod %s, which was stopped to sleep", c.from.m.name, c.port, c.pod)
		}
	}
	return nil
}

// checkAsleep returns an error until the Deployment has scaled to zero, and every node holds new connections for it.
func (s *sleeper) checkAsleep() error {
	s.clients = slices.DeleteFunc(s.clients, func(c *client) bool { return !c.alive() })
	switch {
	case len(s.clients) > 0:
		return fmt.Errorf("the connection from %s port %d has not finished", s.clients[0].from.m.name, s.clients[0].port)
	case !s.asleep || s.phase != sleep.Sleeping:
		return fmt.Errorf("the Deployment is awake, and its Service is %q", s.phase)
	case slices.ContainsFunc(s.pods(), func(p *corev1.Pod) bool { return p.DeletionTimestamp == nil }):
		return fmt.Errorf("the sleeping Deployment has pods")
	}
	for _, m := range s.members {
		if !m.lost && !ruleset.IsHoldChain(m.packets.chain()) {
			return fmt.Errorf("%s does not hold connections", m.name)
		}
	}
	return nil
}

func (c *client) alive() bool {
	return c.boot == c.from.m.boots && slices.Contains(c.from.s.clients, c)
}

func (s *sleeper) finish(c *client) {
	s.clients = slices.DeleteFunc(s.clients, func(o *client) bool { return o == c })
}

// packets is one node's packet queue and connection table.
type packets struct {
	m        *machine
	s        *sleeper
	queue    *packetQueue // nil: no agent listens
	closedAt time.Duration
}

type packetQueue struct {
	*packets
	life    *life
	arrived func(hold.Packet)
	waiting map[uint32]*client
	ids     uint32
}

// scaleToZero lets the agent that is starting hold connections, if the scenario has any.
func (m *machine) scaleToZero() agent.Feature {
	f := builtin.ScaleToZero(func(t netproxy.Table) nodesleep.Deps {
		return nodesleep.Deps{Table: hold.Track(t, func() error { return nil }), Packets: m.packets}
	})
	if m.packets == nil {
		f.Node = nil
	}
	return f
}

// Listen implements [hold.Kernel].
func (p *packets) Listen(arrived func(hold.Packet)) (hold.Queue, error) {
	p.queue = &packetQueue{packets: p, life: p.m.host.life, arrived: arrived, waiting: map[uint32]*client{}}
	return p.queue, nil
}

// Idle implements [hold.Kernel].
func (p *packets) Idle(context.Context) (idle map[netip.AddrPort]time.Duration, err error) {
	err = p.m.call("Read conntrack", p.m.host.life, func() error {
		if slices.ContainsFunc(p.s.clients, func(c *client) bool { return c.from == p && c.open && c.alive() }) {
			idle = map[netip.AddrPort]time.Duration{p.s.address: 0}
		} else if p.closedAt > 0 {
			idle = map[netip.AddrPort]time.Duration{p.s.address: p.m.w.now - p.closedAt}
		}
		return nil
	})
	return idle, err
}

// Decide implements [hold.Queue].
func (q *packetQueue) Decide(v hold.Verdict, ids []uint32) error {
	for _, id := range ids {
		c := q.waiting[id]
		if delete(q.waiting, id); c == nil {
			q.m.w.Failf("%s: packet %d is not in the queue", q.m.name, id)
		}
		if v != hold.Discard {
			q.route(c, v == hold.Refuse)
		}
	}
	return nil
}

// Close implements [hold.Queue].
func (q *packetQueue) Close() { q.queue = nil }

// connect opens a connection. Like TCP, it repeats the SYN at growing intervals.
func (p *packets) connect() {
	if p.m.lost {
		return
	}
	p.s.ports++
	c := &client{from: p, boot: p.m.boots, port: p.s.ports, started: p.m.w.now}
	p.s.clients = append(p.s.clients, c)
	var send func(pause time.Duration)
	send = func(pause time.Duration) {
		if c.alive() && !c.open {
			p.route(c, false)
			p.m.w.AfterFunc(pause, func() { send(min(2*pause, 16*time.Second)) })
		}
	}
	send(time.Second)
}

// chain is the Service's entry in the node's table; empty after a reboot.
func (p *packets) chain() string {
	addr, _ := ruleset.AddrOf(p.s.address.Addr())
	key := ruleset.Key{Map: ruleset.Services, Addr: addr, Proto: ruleset.TCP, Port: p.s.address.Port()}
	return p.m.table.Rules().Elements[key].Chain
}

// route sends a SYN through the node's table. refuse is set if the agent has given up holding the packet.
func (p *packets) route(c *client, refuse bool) {
	w, chain := p.m.w, p.chain()
	if !c.alive() || c.open || chain == "" {
		return
	}
	w.Note("%s: SYN from port %d meets %s", p.m.name, c.port, chain)
	switch q := p.queue; {
	case chain == "refuse" || ruleset.IsHoldChain(chain) && refuse:
		if w.now-c.started < hold.Timeout*9/10 { // the nodes' clocks differ in speed
			w.Failf("%s refused the connection from port %d after %s", p.m.name, c.port, w.now-c.started)
		}
		p.s.finish(c)
	case !ruleset.IsHoldChain(chain):
		p.establish(c)
	case q != nil && !q.life.over():
		q.ids++
		q.waiting[q.ids] = c
		packet := hold.Packet{ID: q.ids, From: netip.AddrPortFrom(netip.MustParseAddr("198.51.100.1"), c.port), To: p.s.address}
		w.after(w.between(0, time.Millisecond), q.life, func() { q.arrived(packet) })
	}
}

// establish connects c to a random backend, and closes the connection after a random time. The chain's Pick statement
// gives the backends as a range of the Slots map.
func (p *packets) establish(c *client) {
	w, rules := p.m.w, p.m.table.Rules()
	var backends []string
	for _, rule := range rules.Chains[p.chain()].Rules {
		for _, s := range rule.Do {
			if turn, ok := s.(ruleset.Pick); ok {
				for i := range turn.Of {
					backends = append(backends, rules.Elements[ruleset.Key{Map: ruleset.Slots, Mark: (turn.First + i) & ruleset.SlotMask}].Backend.Addr.String())
				}
			}
		}
	}
	byAddress := map[string]types.UID{}
	for _, pod := range p.s.pods() {
		byAddress[pod.Status.PodIP] = pod.UID
	}
	c.open, c.pod = true, byAddress[pick(w, backends)]
	p.s.served++
	if err := p.s.checkNoConnectionIsCut(); err != nil {
		w.Failf("%w; the pods are at %v", err, slices.Sorted(maps.Keys(byAddress)))
	}
	w.AfterFunc(w.delay(100*time.Millisecond, sleepAfter, 3*sleepAfter), func() {
		p.closedAt = w.now
		p.s.finish(c)
	})
}
