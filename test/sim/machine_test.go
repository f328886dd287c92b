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

// TestMachine is one whole machine: both trees on the journal's model and the
// fake runtime. A user changes what is wanted, a devil breaks what he can, and
// when both are done everything has to be as the user wants it. What must hold
// at every step is in the auditor.
func TestMachine(t *testing.T) {
	const orphanedReplicaSetSeed = 17984287681028 // an orphaned ReplicaSet is still backing off at the final check
	Run(t, func(w *World) {
		wholeMachine(w, func(u *user, d *devil) {
			if w.Rand().IntN(2) == 0 {
				u.act()
			} else {
				d.act()
			}
		})
	}, orphanedReplicaSetSeed)
}

const (
	nodeName     = "n1"
	podRange     = "10.244.0.0/16"
	serviceRange = "10.96.0.0/16"
	healing      = 30 * time.Minute // until all is as wanted, at the latest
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
	m.journal, m.slay = m.model, m.kill
	return m
}

func wholeMachine(w *World, act func(*user, *devil), prepare ...func(*machine)) {
	m := newSingleNode(w, model.Faults{Lose: 0.01, NoRoom: 0.01, Away: 2 * time.Second})
	for _, f := range prepare {
		f(m)
	}
	m.start()
	m.watch()
	u, d := newUser(m.cluster), newDevil(m)
	m.user = u
	w.Run(w.between(0, 2*time.Second)) // some begin before the machine is ready
	for range 15 + w.Rand().IntN(25) {
		act(u, d)
		w.Run(w.delay(500*time.Millisecond, 5*time.Second, 40*time.Second))
	}
	d.rest()
	u.rest()
	const quiet = 70 * time.Second // the machine is looked over twice
	m.settle(quiet, m.unsettled, func() []*supervise.Running { return m.agent.Running() })
}

// cluster is what one user has: a machine, or several.
type cluster struct {
	w        *World
	machines []*machine
	hub      func() *journal.Hub  // shows what is committed
	api      func() *machine      // that takes the user's commits; nil: none is up
	answers  map[string]func(any) // to the user's commits, by ID
	audit    *auditor
	user     *user
	patience liveness.Patience
}

func newCluster(w *World) *cluster {
	c := &cluster{w: w, answers: map[string]func(any){}}
	c.audit = newAuditor(c)
	return c
}

// named is the machine of that name; nil if there is only its Node.
func (c *cluster) named(name string) *machine {
	for _, m := range c.machines {
		if m.name == name {
			return m
		}
	}
	return nil
}

// of is the machine that a pod is bound to; nil if it is bound to none.
func (c *cluster) of(p *corev1.Pod) *machine { return c.named(p.Spec.NodeName) }

// asked is what came of a pod's probes and hooks.
func (c *cluster) asked(p *corev1.Pod) *memoryProbes {
	if m := c.of(p); m != nil {
		return m.probes
	}
	return &memoryProbes{}
}

// machine is what there is beside World: what survives the agent, and the agent.
type machine struct {
	*cluster
	name    string
	self    pod.Machine
	host    *Host
	log     *slog.Logger
	runtime *fake.Runtime
	table   *netfake.Table
	routes  *netfake.Routes
	packets *packets // nil: the scenario has no connections
	disk    *disk
	volumes *volumes
	probes  *memoryProbes
	wonder  *wonder // that the user's client asked last
	names   *dnsfake.Server
	boots   int
	lease   lease
	lost    bool // it never comes back
	journal journal.Journal
	model   *model.Journal // the same, of a machine that is alone
	slay    func()         // ends the agent as SIGKILL does
	faults  faults

	adjustDeps func(*actors.MachineDeps) // nil, or called before each start of the node tree

	diskFault *diskFault // nil: the disk works

	publishing *publishing // nil: no ingress proxy, certificates or floating addresses

	agent       *agent.Agent // nil while none runs
	runtimeLife *life        // of the calls that it makes
	dropping    bool         // runtime events are lost
	killAt      int          // the agent dies amid the call so far ahead; 0: in none
	died        func()       // then this is called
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
	m.startNode(actors.MachineDeps{Feed: feed.FromHub(m.hub(), m.name)})
}

const onPurpose = "failure injected on request"

// boot makes room for another agent.
func (m *machine) boot() {
	if !m.host.Up() {
		m.host.Boot()
	}
	m.host.Failed = func(s supervise.Status) {
		if s.LastFailure != onPurpose {
			m.w.Failf("%s: %s panicked at %s: %s\n%s", m.name, s.Path, s.LastMessage, s.LastFailure, s.LastStack)
		}
	}
	m.runtimeLife = m.host.life
}

// assemble makes an agent of which nothing runs yet.
func (m *machine) assemble(j journal.Journal, replica func() *journal.Hub, leader func() string) {
	c := agent.Config{
		Shared: actors.Shared{
			System: m.host.System, Node: m.name, Kernel: m.host.Kernel(), Log: m.log,
			Network: actors.Network{Pods: netip.MustParsePrefix(podRange), Services: api.ServiceRange{Prefix: netip.MustParsePrefix(serviceRange)}, Domain: m.self.ClusterDomain},
		},
		Replica: replica, Leader: leader, Trees: m.host.Trees(), Fell: m.fell, Stepped: true, Ask: m.ask,
		Features: append(m.publishing.features(), m.scaleToZero()),
	}
	if j != nil {
		c.Journal = heard{j, m, m.host.life}
	}
	m.agent = agent.New(c)
}

func (m *machine) fell(tree string, err error) { m.w.Failf("the %s tree fell: %v", tree, err) }

// heard is a journal of which a dead agent hears nothing any more.
type heard struct {
	journal.Journal
	m    *machine
	life *life
}

// Leadership implements [journal.Journal].
func (j heard) Leadership(f func(journal.Leadership)) {
	j.Journal.Leadership(func(l journal.Leadership) {
		if j.life.over() {
			return
		}
		j.m.w.Note("%s: leader %t, epoch %v", j.m.name, l.Leader, l.Epoch)
		f(l)
	})
}

// lead runs the control tree whenever the machine leads.
func (m *machine) lead(l *heartbeats.Leadership) {
	awake := int(m.w.Seed() % 3) // 0: all, in so small a world
	m.agent.Lead(actors.ControlDeps{Seal: func(_ api.Key, value []byte) []byte { return value }, Patience: m.patience, Awake: awake, Leadership: l})
}

// startNode starts the node tree on what the machine has.
func (m *machine) startNode(d actors.MachineDeps) {
	m.names = &dnsfake.Server{}
	d.Lease, d.Runtime, d.Volumes, d.Probes, d.Disk, d.Host = &m.lease, newPortal(m), m.volumes, m.probes, m.disk, facts{m}
	d.Table, d.Routes, d.Firewalls, d.DNS = newTablePortal(m), newRoutesPortal(m), &netfake.Firewalls{}, m.names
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

// lease is until when the machine may run at-most-once pods. A keeper, whom
// nothing ends but the machine's own end, ends their containers with it.
type lease struct {
	machine *machine
	until   time.Duration // by the world's clock
	stop    func()
}

func (l *lease) runs() bool { return l.machine.w.now < l.until }

// Extend implements heartbeat.Lease.
func (l *lease) Extend(_ context.Context, sent time.Time, d time.Duration) error {
	m := l.machine
	until := m.w.now + m.host.wait(sent.Add(d).Sub(m.host.Now()))
	if until <= l.until {
		return nil
	}
	l.until = until
	if l.stop != nil {
		l.stop()
	}
	l.stop = m.w.AfterFunc(until-m.w.now+m.w.between(0, 300*time.Millisecond), l.end)
	return nil
}

// end kills what needs the lease.
func (l *lease) end() {
	for _, c := range l.machine.runtime.All() {
		if spec, _ := l.machine.runtime.Spec(c.ID); spec.Lease && c.State == container.Running {
			l.machine.w.Note("%s: the lease is over for %s", l.machine.name, c.ID)
			l.machine.runtime.Exit(c.ID, 137)
		}
	}
}

// void is the lease's end with the machine's.
func (l *lease) void() {
	if l.stop != nil {
		l.stop()
	}
	l.until, l.stop = 0, nil
}

// kill ends the agent as SIGKILL does: what it had in memory is gone.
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

// reboot is the machine's; an agent that runs dies with it.
func (m *machine) reboot() {
	m.w.Note("reboot")
	if m.host.Up() {
		m.slay()
	}
	m.lease.void()
	m.boots++
	m.table, m.routes = netfake.New(), netfake.NewRoutes() // the kernel's memory is another
	m.runtime.Reboot()
	m.disk.Reboot()
}

// watch makes the auditor look after every step.
func (m *machine) watch() {
	m.w.Check(func() error {
		m.step()
		return m.audit.step()
	})
}

// step goes on with what the agent could not wait for.
func (m *machine) step() {
	if m.agent != nil && m.host.Up() {
		m.agent.Step()
	}
}

// unwell counts the containers that run although a probe or a hook has spoken for their end.
func (c *cluster) unwell() (n int) {
	for _, has := range c.audit.containers() {
		if has.State == container.Running && slices.ContainsFunc(c.machines, func(m *machine) bool { return m.probes.unwell[has.ID] }) {
			n++
		}
	}
	return n
}

// settle waits until all is as the user wants it, and stays so while it is quiet.
func (c *cluster) settle(quiet time.Duration, unsettled func() error, trees func() []*supervise.Running) {
	c.reach(unsettled)
	calm := !c.user.restless()
	seq, starts := c.hub().Seq(), c.audit.starts
	unwell := c.unwell()
	c.w.Run(quiet)
	if !calm {
		c.reach(unsettled)
	} else if c.audit.starts != starts && c.unwell() < unwell {
		c.settle(quiet, unsettled, trees) // one was in its grace period: the quiet begins now
	} else if err := unsettled(); err != nil {
		c.w.Failf("it did not stay as wanted: %w", err)
	} else if c.audit.starts != starts || c.audit.busy(seq) {
		c.w.Failf("no rest: %d changes and %d starts in %s of quiet: %s", c.hub().Seq()-seq, c.audit.starts-starts, quiet, c.audit.last)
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
	return errors.Join(m.user.unsettled(), m.unfounded(), m.audit.unsettled(), m.namesUnsettled(), m.misrouted(), m.publishing.unsettled())
}

// unfounded says which namespace that every cluster has is missing. Of the
// user's own doing nothing may depend on it.
func (c *cluster) unfounded() error {
	for _, name := range []string{"default", "kube-node-lease", "kube-public", "kube-system"} {
		if _, ok := c.hub().Get(api.Key{Resource: "namespaces", Name: name}); !ok {
			return fmt.Errorf("there is no namespace %s", name)
		}
	}
	return nil
}

// reach waits until all is as the user wants it.
func (c *cluster) reach(unsettled func() error) {
	const between = time.Second
	var err error
	limit := healing
	for next := c.w.now; ; next = c.w.now + between {
		c.w.Run(next - c.w.now)
		if err = unsettled(); err == nil {
			return
		}
		if limit -= between; limit < 0 {
			c.w.Failf("%s after the last fault: %w", healing, err)
		}
	}
}
