package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	heartbeats "github.com/troupe-sh/troupe/actors/control/liveness"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/liveness"
	dnsfake "github.com/troupe-sh/troupe/dns/fake"
	netfake "github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
	dirfake "github.com/troupe-sh/troupe/runtime/poddir/fake"
	volumefake "github.com/troupe-sh/troupe/runtime/volume/fake"
)

// An agent's actors form supervision trees: the control tree has the scheduler and the controllers, and the node tree
// does kubelet's work. The journal is the datastore, and its hub is the in-memory replica. Run (run.go) repeats a
// scenario for many seeds, in virtual time. The user is in machine_user_test.go, and the auditor in
// machine_audit_test.go.

// TestMachine runs a single node's control and node trees on the journal model and the fake runtime. A user
// changes objects while faults are injected. Afterwards the node must converge to the desired state. The auditor
// checks the invariants at every step.
func TestMachine(t *testing.T) {
	const orphanedReplicaSetSeed = 17984287681028 // an orphaned ReplicaSet is still backing off at the final check
	Run(t, func(w *World) {
		runSingleNode(w, func(u *user, d *nodeInjector) {
			if w.Rand().IntN(2) == 0 {
				u.act()
			} else {
				d.act()
			}
		})
	}, orphanedReplicaSetSeed)
}

const (
	nodeName           = "n1"
	podRange           = "10.244.0.0/16"
	serviceRange       = "10.96.0.0/16"
	convergenceTimeout = 30 * time.Minute
)

// newSingleNode returns a single-node cluster whose agent has not started.
func newSingleNode(w *World, journalFaults model.Faults) *machine {
	c := newCluster(w)
	m := newMachine(c, nodeName, netip.MustParseAddr("192.0.2.1"))
	c.hub = func() *journal.Hub { return m.journal.Hub() }
	c.api = func() *machine {
		if m.host.Up() {
			return m
		}
		return nil
	}
	m.model = model.New(model.Options{
		Decode: api.Decode, Seed: w.Seed(),
		After:  func(d time.Duration, f func()) { w.AfterFunc(d, f) },
		Faults: journalFaults,
	})
	m.journal, m.killAgent = m.model, m.kill
	return m
}

// runSingleNode calls act at random intervals, then ends all faults and checks that the node converges.
func runSingleNode(w *World, act func(*user, *nodeInjector), prepare ...func(*machine)) {
	// 1% of the writes lose leadership, for up to two seconds, and 1% find the disk full.
	m := newSingleNode(w, model.Faults{Lose: 0.01, NoRoom: 0.01, Away: 2 * time.Second})
	for _, f := range prepare {
		f(m)
	}
	m.start()
	m.watch()
	u, d := newUser(m.cluster), newNodeInjector(m)
	m.user = u
	w.Run(w.between(0, 2*time.Second)) // some seeds start before the node is ready
	for range 15 + w.Rand().IntN(25) {
		act(u, d)
		w.Run(w.delay(500*time.Millisecond, 5*time.Second, 40*time.Second))
	}
	d.quiesce()
	u.quiesce()
	const quiet = 70 * time.Second // covers two of the node's periodic resyncs
	m.settle(quiet, m.unsettled, func() []*supervise.Running { return m.agent.Running() })
}

// cluster is one or more nodes with their user and auditor.
type cluster struct {
	w        *World
	machines []*machine
	hub      func() *journal.Hub  // returns the committed state
	api      func() *machine      // returns a node that accepts commits, or nil
	answers  map[string]func(any) // response handlers, by commit ID
	audit    *auditor
	user     *user
	timeouts liveness.Patience
}

func newCluster(w *World) *cluster {
	c := &cluster{w: w, answers: map[string]func(any){}}
	c.audit = newAuditor(c)
	return c
}

// named returns the machine with that name, or nil if none is simulated.
func (c *cluster) named(name string) *machine {
	for _, m := range c.machines {
		if m.name == name {
			return m
		}
	}
	return nil
}

// nodeOf returns the machine that p is bound to, or nil.
func (c *cluster) nodeOf(p *corev1.Pod) *machine { return c.named(p.Spec.NodeName) }

// probesOf returns the probe and hook results on p's node.
func (c *cluster) probesOf(p *corev1.Pod) *memoryProbes {
	if m := c.nodeOf(p); m != nil {
		return m.probes
	}
	return &memoryProbes{}
}

// machine is a simulated node: its agent, and the state that outlives the agent.
type machine struct {
	*cluster
	name      string
	self      pod.Machine
	host      *Host
	log       *slog.Logger
	runtime   *fake.Runtime
	table     *netfake.Table
	routes    *netfake.Routes
	packets   *packets // nil: the scenario has no connections
	disk      *disk
	volumes   *volumes
	probes    *memoryProbes
	query     *wonder // the client's latest query
	names     *dnsfake.Server
	boots     int
	lease     lease
	lost      bool // permanently powered off
	journal   journal.Journal
	model     *model.Journal // the same as journal, in a single-node cluster
	killAgent func()         // simulates a SIGKILL of the agent
	faults    faults

	adjustDeps func(*actors.NodeDeps) // nil, or called before each start of the node tree

	diskFault *diskFault // nil: the disk works

	features   agent.Features // additional ones
	publishing *publishing    // nil: no ingress proxy, certificates or floating addresses

	agent       *agent.Agent // nil while the agent is down
	runtimeLife *life        // the process that port calls belong to
	dropping    bool         // runtime events are lost
	killAt      int          // port calls until the agent is killed; 0: never
	died        func()       // called after that kill
}

func newMachine(c *cluster, name string, addr netip.Addr) *machine {
	m := &machine{cluster: c, name: name, self: describe(name, addr), host: c.w.Host(name), log: slog.New(slog.DiscardHandler)}
	m.runtime = fake.New(fake.Options{Now: m.host.Now, AfterFunc: func(d time.Duration, f func()) func() { return c.w.AfterFunc(d, f) }})
	m.runtime.Subscribe(func(container.Event) { c.audit.dirty = true })
	m.table, m.routes = netfake.New(), netfake.NewRoutes()
	m.disk = &disk{dirfake.New(c.w.Now, m.runtime.Message), m}
	m.volumes = &volumes{volumefake.New(m.self), m}
	m.probes = newMemoryProbes(m)
	m.lease = lease{machine: m}
	for name, b := range images {
		m.runtime.AddImage(name, b)
	}
	c.machines = append(c.machines, m)
	return m
}

// start starts the agent as trouped does.
func (m *machine) start() {
	m.boot()
	m.assemble(m.journal, m.journal.Hub, nil)
	m.lead(nil)
	m.startClient()
	m.startNode(actors.NodeDeps{Feed: feed.FromHub(m.hub(), m.name)})
}

// injectedFailure is the text of a panic that a test has requested. Any other panic fails the scenario.
const injectedFailure = "failure injected on request"

// boot prepares the host for a new agent.
func (m *machine) boot() {
	if !m.host.Up() {
		m.host.Boot()
	}
	m.host.Failed = func(s supervise.Status) {
		if s.LastFailure != injectedFailure {
			m.w.Failf("%s: %s panicked at %s: %s\n%s", m.name, s.Path, s.LastMessage, s.LastFailure, s.LastStack)
		}
	}
	m.runtimeLife = m.host.life
}

// assemble creates the agent without starting it.
func (m *machine) assemble(j journal.Journal, replica func() *journal.Hub, leader func() string) {
	c := agent.Config{
		Shared: actors.Shared{
			System: m.host.System, Node: m.name, Kernel: m.host.Kernel(), Log: m.log,
			Network: actors.Network{Pods: netip.MustParsePrefix(podRange), Services: api.ServiceRange{Prefix: netip.MustParsePrefix(serviceRange)}, Domain: m.self.ClusterDomain},
		},
		Replica: replica, Leader: leader, Trees: m.host.Trees(), Fell: m.treeFailed, Stepped: true, Ask: m.ask,
		Features: append(append(m.publishing.features(), m.scaleToZero()), m.features...),
	}
	if j != nil {
		c.Journal = agentJournal{j, m, m.host.life}
	}
	m.agent = agent.New(c)
}

func (m *machine) treeFailed(tree string, err error) {
	m.w.Failf("the %s tree exceeded its restart limit: %v", tree, err)
}

// agentJournal stops leadership notifications once the agent has crashed.
type agentJournal struct {
	journal.Journal
	m    *machine
	life *life
}

// Leadership implements [journal.Journal].
func (j agentJournal) Leadership(f func(journal.Leadership)) {
	j.Journal.Leadership(func(l journal.Leadership) {
		if j.life.over() {
			return
		}
		j.m.w.Note("%s: leader %t, epoch %v", j.m.name, l.Leader, l.Epoch)
		f(l)
	})
}

// lead runs the control tree whenever the node is the leader.
func (m *machine) lead(l *heartbeats.Leadership) {
	awake := int(m.w.Seed() % 3) // idle pods that keep an actor; 0: the default, which here means all
	m.agent.Lead(actors.ControlDeps{Seal: func(_ api.Key, value []byte) []byte { return value }, Patience: m.timeouts, Awake: awake, Evict: m.evict, Leadership: l})
}

// startNode starts the node tree on the node's fakes.
func (m *machine) startNode(d actors.NodeDeps) {
	m.names = &dnsfake.Server{}
	d.Lease, d.Runtime, d.Volumes, d.Probes, d.Disk, d.Host = &m.lease, newFaultyRuntime(m), m.volumes, m.probes, m.disk, facts{m}
	d.Table, d.Routes, d.Firewalls, d.DNS = newFaultyTable(m), newFaultyRoutes(m), &netfake.Firewalls{}, m.names
	d.Filter = &netfake.Filter{}
	m.compareClocks(&d)
	d.Machine, d.Version, d.Backoff = m.self, "v1.36.3+troupe.test", 500*time.Millisecond
	if m.adjustDeps != nil {
		m.adjustDeps(&d)
	}
	if err := m.agent.StartMachine(d); err != nil {
		m.w.Failf("%v", err)
	}
}

// lease is the node's permission to run at-most-once pods. It models the keeper, which outlives the agent and
// kills those pods' containers when the lease expires.
type lease struct {
	machine *machine
	until   time.Duration // by the world's clock
	stop    func()
}

func (l *lease) valid() bool { return l.machine.w.now < l.until }

// Extend implements heartbeat.Lease.
func (l *lease) Extend(_ context.Context, sent time.Time, d time.Duration) error {
	m := l.machine
	until := m.w.now + m.host.worldDuration(sent.Add(d).Sub(m.host.Now()))
	if until <= l.until {
		return nil
	}
	l.until = until
	if l.stop != nil {
		l.stop()
	}
	l.stop = m.w.AfterFunc(until-m.w.now+m.w.between(0, 300*time.Millisecond), l.expire)
	return nil
}

// expire kills the containers that need the lease.
func (l *lease) expire() {
	for _, c := range l.machine.runtime.All() {
		if spec, _ := l.machine.runtime.Spec(c.ID); spec.Lease && c.State == container.Running {
			l.machine.w.Note("%s: the lease is over for %s", l.machine.name, c.ID)
			l.machine.runtime.Exit(c.ID, 137)
		}
	}
}

// reset discards the lease at a reboot.
func (l *lease) reset() {
	if l.stop != nil {
		l.stop()
	}
	l.until, l.stop = 0, nil
}

// kill simulates a SIGKILL of the agent, which loses its in-memory state.
func (m *machine) kill() {
	m.host.Crash()
	m.audit.killed()
	j, err := m.model.Reopen()
	if err != nil {
		m.w.Failf("the journal does not open again: %v", err)
	}
	m.journal, m.model = j, j
	m.agent = nil
}

// reboot simulates a host reboot, which kills the agent.
func (m *machine) reboot() {
	m.w.Note("reboot")
	if m.host.Up() {
		m.killAgent()
	}
	m.lease.reset()
	m.boots++
	m.table, m.routes = netfake.New(), netfake.NewRoutes() // kernel state is lost
	m.runtime.Reboot()
	m.disk.Reboot()
}

// watch runs the auditor after every step.
func (m *machine) watch() {
	m.w.Check(func() error {
		m.step()
		return m.audit.step()
	})
}

// step advances the agent's operations that cannot block in a simulation.
func (m *machine) step() {
	if m.agent != nil && m.host.Up() {
		m.agent.Step()
	}
}

// countUnhealthy counts the containers that still run after a failed probe or hook.
func (c *cluster) countUnhealthy() (n int) {
	for _, has := range c.audit.containers() {
		if has.State == container.Running && slices.ContainsFunc(c.machines, func(m *machine) bool { return m.probes.unhealthy[has.ID] }) {
			n++
		}
	}
	return n
}

// settle waits for convergence, and checks that the cluster stays converged for the duration quiet.
func (c *cluster) settle(quiet time.Duration, unsettled func() error, trees func() []*supervise.Running) {
	c.converge(unsettled)
	calm := !c.user.expectsChurn()
	seq, starts := c.hub().Seq(), c.audit.starts
	unhealthyBefore := c.countUnhealthy()
	c.w.Run(quiet)
	if !calm {
		c.converge(unsettled)
	} else if c.audit.starts != starts && c.countUnhealthy() < unhealthyBefore {
		c.settle(quiet, unsettled, trees) // an unhealthy container was in its grace period, so start over
	} else if err := unsettled(); err != nil {
		c.w.Failf("the cluster did not stay converged: %w", err)
	} else if c.audit.starts != starts || c.audit.changedSince(seq) {
		c.w.Failf("not stable: %d changes and %d starts in %s without faults: %s", c.hub().Seq()-seq, c.audit.starts-starts, quiet, c.audit.last)
	}
	idle := func() error {
		for _, r := range trees() {
			for _, a := range r.Actors() {
				if a.Mailbox > 0 || a.State != supervise.Active {
					return fmt.Errorf("%s is %s with %d messages", a.Path, a.State, a.Mailbox)
				}
			}
		}
		return nil
	}
	var err error
	if !c.w.Until(time.Minute, func() bool { err = idle(); return err == nil }) {
		c.w.Failf("stuck: %w", err)
	}
}

func (m *machine) unsettled() error {
	return errors.Join(m.user.unsettled(), m.checkSystemNamespaces(), m.audit.unsettled(), m.checkDNS(), m.checkServiceRules(), m.publishing.unsettled())
}

// checkSystemNamespaces checks that the built-in namespaces exist, which the checks of the user's objects might
// not cover.
func (c *cluster) checkSystemNamespaces() error {
	for _, name := range []string{"default", "kube-node-lease", "kube-public", "kube-system"} {
		if _, ok := c.hub().Get(api.Key{Resource: "namespaces", Name: name}); !ok {
			return fmt.Errorf("there is no namespace %s", name)
		}
	}
	return nil
}

// converge runs until unsettled returns nil, and fails after convergenceTimeout.
func (c *cluster) converge(unsettled func() error) {
	const between = time.Second
	var err error
	limit := convergenceTimeout
	for next := c.w.now; ; next = c.w.now + between {
		c.w.Run(next - c.w.now)
		if err = unsettled(); err == nil {
			return
		}
		if limit -= between; limit < 0 {
			c.w.Failf("%s after the last fault: %w", convergenceTimeout, err)
		}
	}
}
