package sim

import (
	"slices"
	"time"
)

// fiveNodes (cluster_test.go) has three servers followed by two workers, and f.group models their Raft. A lease permits
// a node to run at-most-once pods, and lasts 15 seconds. The three arguments of w.delay are its usual, rare and extreme
// upper bounds.

// clusterInjector injects faults from which a cluster must recover. Its trace lines start with "fault:".
type clusterInjector struct {
	f     *fiveNodes
	w     *World
	wire  Wire
	slow  bool          // inject only long faults that affect leases
	down  int           // the number of nodes that are powered off
	until time.Duration // when the last fault ends
}

func newClusterInjector(f *fiveNodes) *clusterInjector {
	return &clusterInjector{f: f, w: f.w, wire: f.w.Wire}
}

// act injects one random fault. Repeated entries have more weight.
func (d *clusterInjector) act() {
	choices := []func(){
		d.isolate, d.isolate, d.isolate, d.split, d.cutOne, d.cutOne, d.forceElection, d.forceElection, d.crash, d.crash, d.crashAtRandomStep, d.crashAtRandomStep,
		d.freeze, d.powerOff, d.degradeNetwork, d.failCalls, d.staleLeader, d.failPartially,
	}
	if d.slow {
		choices = []func(){d.isolate, d.staleLeader, d.staleLeader, d.staleLeader, d.forceElection, d.crash, d.failPartially, d.freeze}
	}
	pick(d.w, choices)()
}

// healLater schedules the end of a fault. Most faults are short.
func (d *clusterInjector) healLater(end func()) {
	after := d.w.between(100*time.Millisecond, 8*time.Second)
	switch {
	case d.slow:
		after = d.w.between(5*time.Second, 50*time.Second)
	case d.w.Rand().IntN(3) == 0:
		after = d.w.between(5*time.Second, 30*time.Second)
	}
	d.until = max(d.until, d.w.now+after)
	d.w.AfterFunc(after, end)
}

func (d *clusterInjector) randomNode() *member { return pick(d.w, d.f.members) }

// cut partitions two sets of nodes, in one direction or both.
func (d *clusterInjector) cut(some, others []*member) {
	// 0 cuts only the traffic to some, 1 only the traffic from some, and 2 and 3 cut both.
	direction := d.w.Rand().IntN(4)
	set := func(cut bool) {
		for _, a := range some {
			for _, b := range others {
				if a == b {
					continue
				}
				if direction != 0 {
					d.w.CutOff(a.name, b.name, cut)
				}
				if direction != 1 {
					d.w.CutOff(b.name, a.name, cut)
				}
			}
		}
	}
	set(true)
	if d.w.Rand().IntN(2) == 0 { // both sides see the connection break
		for _, a := range some {
			for _, b := range others {
				a.reportDisconnect(b.name)
				b.reportDisconnect(a.name)
			}
		}
	}
	d.healLater(func() { set(false) })
}

// isolate partitions one node, often the leader, from all others.
func (d *clusterInjector) isolate() {
	m := d.randomNode()
	if l := d.f.group.leader; l != nil && d.w.Rand().IntN(2) == 0 {
		m = d.f.member(l.host.Name)
	}
	d.cut([]*member{m}, d.f.members)
}

// split partitions the cluster into two random groups.
func (d *clusterInjector) split() {
	var a, b []*member
	for _, m := range d.f.members {
		if d.w.Rand().IntN(2) == 0 {
			a = append(a, m)
		} else {
			b = append(b, m)
		}
	}
	d.cut(a, b)
}

// staleLeader partitions the leader and one worker node from the rest, and delays the leader's stepping down.
func (d *clusterInjector) staleLeader() {
	l := d.f.group.leader
	if l == nil {
		return
	}
	// The jitter extends how long a leader continues without a quorum.
	l.jitter = d.w.between(time.Second, 40*time.Second)
	some := []*member{d.f.member(l.host.Name), pick(d.w, d.f.members[3:])} // a worker node
	others := slices.DeleteFunc(slices.Clone(d.f.members), func(m *member) bool { return slices.Contains(some, m) })
	d.w.Note("fault: %s becomes a stale leader", l.host.Name)
	d.cut(some, others)
}

func (d *clusterInjector) cutOne() { d.cut([]*member{d.randomNode()}, []*member{d.randomNode()}) }

func (d *clusterInjector) forceElection() {
	if l := d.f.group.leader; l != nil {
		d.w.Note("fault: depose")
		l.stepDown()
	}
}

func (d *clusterInjector) crash() {
	if m := d.randomNode(); m.host.Up() {
		m.killAgent()
		d.healLater(m.start)
	}
}

// crashAtRandomStep crashes an agent at one of its next 300 steps.
func (d *clusterInjector) crashAtRandomStep() {
	m := d.randomNode()
	if !m.host.Up() {
		return
	}
	d.w.Note("fault: %s will crash", m.name)
	m.host.Fuse(1+d.w.Rand().IntN(300), func() {
		m.killAgent()
		d.healLater(m.start)
	})
}

func (d *clusterInjector) freeze() {
	m := d.randomNode()
	long := d.w.delay(2*time.Second, 6*time.Second, 20*time.Second)
	m.host.Freeze(long)
	d.until = max(d.until, d.w.now+long)
}

// powerOff turns off a node, unless one is already off. Sometimes the node never returns.
func (d *clusterInjector) powerOff() {
	if d.down > 0 {
		return
	}
	m := d.randomNode()
	d.down++
	m.reboot()
	if d.w.Rand().IntN(4) == 0 {
		d.w.Note("fault: %s is lost", m.name)
		m.lost = true
		return
	}
	d.healLater(func() {
		d.down--
		m.start()
	})
}

// degradeNetwork increases message loss, duplication and delay.
func (d *clusterInjector) degradeNetwork() {
	r := d.w.Rand()
	d.w.Wire = Wire{Min: time.Millisecond, Max: d.w.delay(100*time.Millisecond, time.Second, 4*time.Second) + 2*time.Millisecond, Loss: r.Float64() * 0.3, Double: r.Float64() * 0.3}
	d.w.Note("fault: %+v", d.w.Wire)
	d.healLater(func() { d.w.Wire = d.wire })
}

// failCalls makes a fraction of one node's calls to its runtime, disk and kernel fail. Up to half fail before they take
// effect, and up to half afterwards.
func (d *clusterInjector) failCalls() {
	m := d.randomNode()
	m.faults = faults{before: d.w.Rand().Float64() * 0.5, after: d.w.Rand().Float64() * 0.5}
	d.healLater(func() { m.faults = faults{} })
}

// quiesce cancels pending crashes and waits until all faults have ended.
func (d *clusterInjector) quiesce() {
	for _, m := range d.f.members {
		m.host.life.crashIn = 0
	}
	stall := d.w.Stall
	d.w.Stall = time.Second // longer stalls would expire leases without a fault
	d.w.Run(max(d.until-d.w.now, stall))
	d.w.Note("fault: all have ended")
	for _, m := range d.f.members {
		if !m.lost && !m.host.Up() {
			d.w.Failf("%s is down", m.name)
		}
	}
}
