package sim

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/between/link"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
)

// Run (run.go) repeats a scenario for many seeds, in virtual time. The user (machine_user_test.go) makes random API
// requests and tracks the desired state, and the auditor (machine_audit_test.go) checks invariants after every step.
// The journal is the Raft datastore, a hub is a node's replica of it, and a feed is a worker's watch stream. A lease
// permits a node to run at-most-once pods, which must never run twice.

// TestCluster runs five nodes, three of them servers, each with all the trees of a real agent. The network drops,
// duplicates and delays messages, and is partitioned, sometimes in one direction. Leaders change, agents crash at
// any step, nodes lose power, and clocks are skewed. After the last fault, the cluster must converge to the
// desired state.
func TestCluster(t *testing.T) {
	Run(t, func(w *World) {
		f := newFiveNodes(w)
		f.start()
		u, d := f.user, newClusterInjector(f)
		// Some seeds focus on at-most-once pods and their leases.
		d.slow = w.Rand().IntN(4) == 0
		u.atMostOnce = d.slow
		w.Run(w.between(0, 4*time.Second)) // some seeds start before the cluster is ready
		for range 8 + w.Rand().IntN(12) {
			if w.Rand().IntN(2) == 0 {
				f.act(u)
			} else {
				d.act()
			}
			if pause := w.delay(time.Second, 6*time.Second, 40*time.Second); d.slow {
				w.Run(3 * pause)
			} else {
				w.Run(pause)
			}
		}
		d.quiesce()
		u.quiesce()
		f.settle()
	})
}

// fiveNodes is a cluster of three server nodes and two worker nodes.
type fiveNodes struct {
	*cluster
	group   *raftGroup
	members []*member
	joined  bool // all Node objects exist
}

// member is one node of fiveNodes.
type member struct {
	*machine
	five    *fiveNodes
	server  *server // nil on a worker node
	replica replica // used only on a worker node

	firewalled bool // inbound connections are dropped
}

// newFiveNodes creates n1 to n5 at 192.0.2.1 to 192.0.2.5, of which the first three are servers. Their clocks are off
// by up to 90 seconds, and drift by up to 0.5%.
func newFiveNodes(w *World) *fiveNodes {
	w.Wire = Wire{Min: 100 * time.Microsecond, Max: 20 * time.Millisecond, Loss: 0.005, Double: 0.005}
	w.Stall = 5 * time.Second // Raft's timeout for a response
	f := &fiveNodes{cluster: newCluster(w)}
	// Hold is how long no pods are replaced after many nodes become unreachable together. The default is 5 minutes.
	f.timeouts = liveness.Patience{Hold: 20 * time.Second}
	var hosts []*Host
	for i := range 5 {
		m := &member{machine: newMachine(f.cluster, fmt.Sprintf("n%d", i+1), netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})), five: f}
		m.host.Clock = Clock{Ahead: w.between(-90*time.Second, 90*time.Second), Fast: w.Rand().Float64()*0.01 - 0.005}
		m.host.Who = pki.Identity{Cluster: "five", Node: m.name, Machine: "machine-" + m.name, Server: i < 3}
		m.killAgent = m.kill
		m.replica.state = journal.NewState(api.Decode)
		f.members = append(f.members, m)
		if i < 3 {
			hosts = append(hosts, m.host)
		}
	}
	f.group = newRaftGroup(w, hosts...)
	for i, s := range f.group.servers {
		f.members[i].server = s
	}
	f.hub = func() *journal.Hub { return f.group.committed }
	f.api = f.pickServer
	f.user = newUser(f.cluster)
	// All these images keep running. On SIGTERM, app:1 exits, slow:1 takes 3 seconds, and deaf:1 ignores it.
	f.user.images = []string{"app:1", "app:1", "app:1", "deaf:1", "slow:1"}
	return f
}

func (f *fiveNodes) member(name string) *member {
	return f.members[slices.IndexFunc(f.members, func(m *member) bool { return m.name == name })]
}

// pickServer returns a random server that accepts commits, or nil.
func (f *fiveNodes) pickServer() *machine {
	var up []*machine
	for _, m := range f.members {
		if m.server != nil && m.host.Up() && m.agent != nil && (f.joined || m.agent.Leads()) {
			up = append(up, m.machine)
		}
	}
	if len(up) == 0 {
		return nil
	}
	return pick(f.w, up)
}

// start starts all agents and waits until the nodes have joined.
func (f *fiveNodes) start() {
	for _, m := range f.members {
		m.start()
	}
	f.w.Check(func() error {
		for _, m := range f.members {
			m.step()
		}
		return f.audit.step()
	})
	for _, m := range f.members {
		m.join()
	}
	f.joined = f.w.Until(time.Minute, func() bool { return len(f.hub().List("nodes", "")) == len(f.members) })
	if !f.joined {
		f.w.Failf("the nodes have not joined: %v", sorted(f.user.pending))
	}
}

// join creates the Node object, as a server does for a node with a join token.
func (m *member) join() {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: m.name, Annotations: map[string]string{pki.MachineAnnotation: "machine-" + m.name}}}
	if m.server != nil {
		n.Annotations[api.JournalAnnotation] = "machine-" + m.name
	}
	m.user.create(n, desired{})
}

// start starts the agent as trouped does.
func (m *member) start() {
	if m.host.Up() && m.agent != nil || m.lost {
		return
	}
	m.boot()
	if m.server != nil {
		m.server.start()
		m.assemble(m.server, m.localHub, m.leader)
		m.lead(m.server.transfers())
	} else {
		m.replica.open()
		m.assemble(nil, m.localHub, m.leader)
		m.pull()
	}
	err := m.agent.StartBetween(actors.ClusterDeps{
		Gate:    func(node string) *actor.PID { return actor.NewPID(node, actors.GatePath) },
		Servers: func() []string { return []string{"n1", "n2", "n3"} },
		Reached: func(_ context.Context, seq uint64) error {
			if m.localHub().Seq() < seq { // the caller retries
				return errors.New("the replica is behind")
			}
			return nil
		},
	})
	if err != nil {
		m.w.Failf("%v", err)
	}
	m.startClient()
	m.startNodeWhenSynced()
}

// startNodeWhenSynced starts the node tree once the local replica has caught up.
func (m *member) startNodeWhenSynced() {
	caughtUp := m.replica.synced
	if m.server != nil {
		seq, err := m.server.ReadIndex(context.Background())
		caughtUp = err == nil && m.localHub().Seq() >= seq && seq > 0
	}
	if !caughtUp {
		m.w.after(100*time.Millisecond, m.host.life, m.startNodeWhenSynced)
		return
	}
	d := actors.NodeDeps{Feed: feed.FromHub(m.localHub(), m.name), Health: m.health}
	if m.server != nil {
		d.Annotations = map[string]string{api.JournalAnnotation: "machine-" + m.name}
	}
	m.startNode(d)
}

// localHub returns the node's replica.
func (m *member) localHub() *journal.Hub {
	if m.server != nil {
		return m.server.hub
	}
	return m.replica.hub
}

// leader returns the name of the leader as this node knows it, or "".
func (m *member) leader() string {
	if m.server == nil {
		return m.replica.leader
	}
	if l := m.server.knownLeader(); l != nil {
		return l.host.Name
	}
	return ""
}

// kill simulates a SIGKILL of the agent.
func (m *member) kill() {
	m.host.Crash()
	if m.server != nil {
		m.server.crash()
	}
	m.agent = nil
}

// reportDisconnect notifies the link actor that its connection to node broke.
func (m *member) reportDisconnect(node string) {
	if m.host.Up() {
		m.host.Send(actors.LinkPath, link.Lost{Node: node})
	}
}

// replica is a worker node's copy of the journal. The choice of server and the timing are modelled; the journal's
// real code applies each state.
type replica struct {
	state       *journal.State // persisted on disk
	synced      bool
	hub         *journal.Hub
	from        *server
	lastContact time.Duration // when from last delivered a state while it knew a leader
	leader      string
}

const feedTimeout = 4 * time.Second

func (r *replica) open() { r.hub, r.from, r.leader = journal.NewHub(r.state), nil, "" }

// pull periodically copies the state from a server, and tries the next server after feedTimeout without contact, as
// the real feed does.
func (m *member) pull() {
	m.w.after(m.w.delay(100*time.Millisecond, time.Second, 5*time.Second)+20*time.Millisecond, m.host.life, m.pull)
	r := &m.replica
	switch servers := m.five.group.servers; {
	case r.from == nil:
		r.from, r.lastContact = pick(m.w, servers), m.w.now
	case m.w.now-r.lastContact > feedTimeout:
		r.from, r.lastContact = servers[(slices.Index(servers, r.from)+1)%len(servers)], m.w.now
	}
	s := r.from
	if m.diskFault != nil || s.diskFault != nil && !s.leads {
		return
	}
	if !s.open || s.host.frozen() || !s.host.reaches(m.host) && !m.firewalled || !m.host.reaches(s.host) {
		return
	}
	l, now := s.knownLeader(), s.hub.Snapshot()
	if l == nil || before(now, r.state) {
		return
	}
	r.leader, r.lastContact = l.host.Name, m.w.now
	if now.Seq() == r.state.Seq() && now.Epoch() == r.state.Epoch() {
		return
	}
	next, err := r.state.Replace(now.Epoch(), now.Seq(), visible(now, m.name))
	if err != nil {
		m.w.Failf("%s follows %s: %w", m.name, s.host.Name, err)
	}
	r.state, r.synced = next, true
	r.hub.Publish(next)
}

// before reports whether a is an earlier state than b.
func before(a, b *journal.State) bool {
	return a.Seq() < b.Seq() || a.Seq() == b.Seq() && a.Epoch().Before(b.Epoch())
}

// visible returns the objects in a node's feed.
func visible(s *journal.State, node string) (all []journal.Placed) {
	see := func(r *journal.Record) {
		all = append(all, journal.Placed{Change: journal.Change{Key: r.Key, Value: r.Value, Index: r.Index}, Seq: r.Seq})
	}
	sources := map[api.Key]bool{}
	for _, r := range s.Index(api.OnNode(node), "pods") {
		see(r)
		if o, err := r.Object(); err == nil {
			for _, key := range podrefs.SourcesOf(o.(*corev1.Pod)) {
				sources[key] = true
			}
		}
	}
	for key := range sources {
		if r, ok := s.Get(key); ok {
			see(r)
		}
	}
	for _, resource := range rights.Shared {
		for _, r := range s.List(resource, "") {
			see(r)
		}
	}
	return all
}

// settle waits until the cluster has converged, and checks that it stays so.
func (f *fiveNodes) settle() {
	// Disable message loss. Otherwise one seed in many thousands loses three heartbeats in a row, and the node
	// correctly becomes NotReady for a moment.
	defer func(loss float64) { f.w.Wire.Loss = loss }(f.w.Wire.Loss)
	f.w.Wire.Loss = 0
	f.w.Run(11 * time.Second) // requests whose responses were lost have been retried by then
	unsettled := func() error {
		f.deleteStrandedPods()
		return f.unsettled()
	}
	f.cluster.settle(10*time.Second, unsettled, func() (trees []*supervise.Running) {
		for _, m := range f.members {
			if !m.lost {
				trees = append(trees, m.agent.Running()...)
			}
		}
		return trees
	})
}

// unsettled returns an error until there is one leader, and every remaining node has a lease and its desired state. A
// lease lasts 15 seconds and is renewed every second, so one with less than 10 left has missed renewals.
func (f *fiveNodes) unsettled() error {
	leaders := 0
	for _, m := range f.members {
		switch {
		case m.lost:
			continue
		case !m.host.Up() || m.agent.Machine() == nil:
			return fmt.Errorf("%s has not started", m.name)
		case m.lease.until-m.w.now < 10*time.Second:
			return fmt.Errorf("%s has no new lease", m.name)
		case m.agent.Leads():
			leaders++
		}
		if err := errors.Join(m.checkDNS(), m.checkServiceRules()); err != nil {
			return fmt.Errorf("%s: %w", m.name, err)
		}
	}
	if leaders != 1 {
		return fmt.Errorf("%d nodes are leaders, want 1", leaders)
	}
	return errors.Join(f.user.unsettled(), f.checkSystemNamespaces(), f.audit.unsettled())
}

// act performs one random user action.
func (f *fiveNodes) act(u *user) {
	switch f.w.Rand().IntN(16) {
	case 0, 1, 2:
		u.createController()
	case 3, 4:
		u.createPod()
	case 5, 6:
		u.scale()
	case 7:
		u.deleteController("replicationcontrollers")
	case 8, 9:
		u.deletePod()
	case 10:
		u.createService()
	case 11, 12:
		u.createDeployment()
	case 13:
		u.rollOut()
	case 14:
		u.rescale()
	case 15:
		u.writeConfigMap()
	}
}
