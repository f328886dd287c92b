package sim

import (
	"slices"
	"time"
)

// fiend breaks a cluster, each time in a way from which it has to recover.
type fiend struct {
	f     *five
	w     *World
	wire  Wire
	slow  bool          // what it does is about leases, and lasts
	down  int           // machines that are off
	until time.Duration // when the last plague ends
}

func newFiend(f *five) *fiend { return &fiend{f: f, w: f.w, wire: f.w.Wire} }

// act does one thing; what stands there twice happens twice as often.
func (d *fiend) act() {
	deeds := []func(){
		d.isolate, d.isolate, d.isolate, d.split, d.cutOne, d.cutOne, d.depose, d.depose, d.crash, d.crash, d.fuse, d.fuse,
		d.freeze, d.off, d.muddle, d.spoil, d.delude, d.failPartially,
	}
	if d.slow {
		deeds = []func(){d.isolate, d.delude, d.delude, d.delude, d.depose, d.crash, d.failPartially, d.freeze}
	}
	pick(d.w, deeds)()
}

// later ends a plague, most of them soon and some not for long.
func (d *fiend) later(end func()) {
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

func (d *fiend) any() *member { return pick(d.w, d.f.members) }

// cut cuts the ways from some machines to others, or those back, or both.
func (d *fiend) cut(some, others []*member) {
	way := d.w.Rand().IntN(4)
	set := func(cut bool) {
		for _, a := range some {
			for _, b := range others {
				if a == b {
					continue
				}
				if way != 0 {
					d.w.CutOff(a.name, b.name, cut)
				}
				if way != 1 {
					d.w.CutOff(b.name, a.name, cut)
				}
			}
		}
	}
	set(true)
	if d.w.Rand().IntN(2) == 0 { // the connection breaks, and both sides hear of it
		for _, a := range some {
			for _, b := range others {
				a.lostTo(b.name)
				b.lostTo(a.name)
			}
		}
	}
	d.later(func() { set(false) })
}

// isolate cuts one machine off, often the leader's.
func (d *fiend) isolate() {
	m := d.any()
	if l := d.f.group.leader; l != nil && d.w.Rand().IntN(2) == 0 {
		m = d.f.member(l.host.Name)
	}
	d.cut([]*member{m}, d.f.members)
}

// split makes two halves that do not see each other.
func (d *fiend) split() {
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

// delude cuts the leader and a machine off from all others, and it is slow to
// notice that another leads.
func (d *fiend) delude() {
	l := d.f.group.leader
	if l == nil {
		return
	}
	l.patience = d.w.between(time.Second, 40*time.Second)
	some := []*member{d.f.member(l.host.Name), pick(d.w, d.f.members[3:])} // which is no server
	others := slices.DeleteFunc(slices.Clone(d.f.members), func(m *member) bool { return slices.Contains(some, m) })
	d.w.Note("fiend: %s is deluded", l.host.Name)
	d.cut(some, others)
}

func (d *fiend) cutOne() { d.cut([]*member{d.any()}, []*member{d.any()}) }

func (d *fiend) depose() {
	if l := d.f.group.leader; l != nil {
		d.w.Note("fiend: depose")
		l.depose()
	}
}

func (d *fiend) crash() {
	if m := d.any(); m.host.Up() {
		m.slay()
		d.later(m.start)
	}
}

// fuse lets an agent crash amid whatever it does before long.
func (d *fiend) fuse() {
	m := d.any()
	if !m.host.Up() {
		return
	}
	d.w.Note("fiend: %s shall crash", m.name)
	m.host.Fuse(1+d.w.Rand().IntN(300), func() {
		m.slay()
		d.later(m.start)
	})
}

func (d *fiend) freeze() {
	m := d.any()
	long := d.w.delay(2*time.Second, 6*time.Second, 20*time.Second)
	m.host.Freeze(long)
	d.until = max(d.until, d.w.now+long)
}

// off is the end of all that runs on a machine. Some never come back.
func (d *fiend) off() {
	if d.down > 0 {
		return
	}
	m := d.any()
	d.down++
	m.reboot()
	if d.w.Rand().IntN(4) == 0 {
		d.w.Note("fiend: %s is lost", m.name)
		m.lost = true
		return
	}
	d.later(func() {
		d.down--
		m.start()
	})
}

// muddle lets the network lose, double and delay more than it does.
func (d *fiend) muddle() {
	r := d.w.Rand()
	d.w.Wire = Wire{Min: time.Millisecond, Max: d.w.delay(100*time.Millisecond, time.Second, 4*time.Second) + 2*time.Millisecond, Loss: r.Float64() * 0.3, Double: r.Float64() * 0.3}
	d.w.Note("fiend: %+v", d.w.Wire)
	d.later(func() { d.w.Wire = d.wire })
}

// spoil makes a share of the calls of a machine's runtime fail.
func (d *fiend) spoil() {
	m := d.any()
	m.faults = faults{before: d.w.Rand().Float64() * 0.5, after: d.w.Rand().Float64() * 0.5}
	d.later(func() { m.faults = faults{} })
}

// rest waits until every plague has ended.
func (d *fiend) rest() {
	for _, m := range d.f.members {
		m.host.life.fuse = 0
	}
	stall := d.w.Stall
	d.w.Stall = time.Second // or leases run out in peace
	d.w.Run(max(d.until-d.w.now, stall))
	d.w.Note("fiend: rests")
	for _, m := range d.f.members {
		if !m.lost && !m.host.Up() {
			d.w.Failf("%s is down", m.name)
		}
	}
}
