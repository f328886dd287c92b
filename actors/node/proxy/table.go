package proxy

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// The delays of a table's state machine.
const (
	settleFor = 50 * time.Millisecond // between another program's change and the read, because more may follow
	retryMin  = 200 * time.Millisecond
	retryMax  = 30 * time.Second
)

// phase is the state of a table.
type phase uint8

const (
	loading phase = iota // the kernel or a Service has not responded for the first time yet
	idle                 // the kernel has the wanted rules, except for the pending change
	reading              // the kernel may have other rules, and is being read
	writing              // a change is in flight
	waiting              // a read or a change has failed, and is retried later
)

// table keeps the kernel's table of one IP family in line with a plan. Each table reads, writes
// and retries on its own, so the failure of one does not delay the other.
type table struct {
	env ruleset.Env // the IP family and the node's settings for the rules

	phase         phase
	unplanned     map[string]ruleset.Service // loading: what was computed before there was a plan
	kernel        ruleset.Rules              // loading: what the kernel had
	plan          *ruleset.Plan              // the desired rules; nil: the kernel has not been read yet
	change        ruleset.Change             // waits to be written
	flows         []ruleset.Flow             // the conntrack entries that the change in flight deletes
	stale         bool                       // another program may have changed the kernel's table
	readScheduled bool                       // a read is scheduled
	loaded        bool                       // the kernel has had the wanted rules at least once
	fails         int                        // consecutive failures
	broken        bool                       // a retry was needed, and none has succeeded

	// The pods of this node to which rules lead.
	routed          map[types.UID]int  // the number of Services that do
	removalPending  map[types.UID]bool // none does, but the change is not written yet
	removalInFlight map[types.UID]bool // none does, and the change is in flight
}

func newTable(env ruleset.Env) *table {
	return &table{
		env: env, unplanned: map[string]ruleset.Service{},
		routed: map[types.UID]int{}, removalPending: map[types.UID]bool{}, removalInFlight: map[types.UID]bool{},
	}
}

// setService puts a Service's rules into the plan.
func (t *table) setService(name string, rules ruleset.Service) []effect {
	if t.plan == nil {
		t.unplanned[name] = rules
		return nil
	}
	if len(rules.Ports) == 0 && len(t.plan.Service(name).Ports) == 0 {
		return nil // most Services have only one family
	}
	before := routedPods(t.plan.Service(name))
	change, conflicts, err := t.plan.Set(name, rules)
	after := routedPods(t.plan.Service(name)) // without those of a port that gets no rules
	for uid := range after {
		if !before[uid] {
			t.routed[uid]++
			delete(t.removalPending, uid)
		}
	}
	for uid := range before {
		if after[uid] {
			continue
		}
		t.routed[uid]--
		if t.routed[uid] == 0 {
			delete(t.routed, uid)
			t.removalPending[uid] = true
		}
	}
	t.change = t.change.Then(change) // merges change into the one that waits to be written
	var todo []effect
	if err != nil {
		todo = append(todo, logWarning{"failed to compute the rules for a Service port", name, err})
	}
	for _, l := range conflicts {
		todo = append(todo, logWarning{"address and port are already used by another Service", l.Service, fmt.Errorf("%v is used by the older Service %s: give one of the two another address or port", l.Front, l.To)})
	}
	return todo
}

// routedPods returns the pods of this node to which a Service's rules lead, except terminating ones.
func routedPods(rules ruleset.Service) map[types.UID]bool {
	out := map[types.UID]bool{}
	for _, p := range rules.Ports {
		for _, list := range [][]ruleset.Endpoint{p.Any, p.Local} {
			for _, e := range list {
				if e.Local && !e.Leaving && e.Pod != "" {
					out[e.Pod] = true
				}
			}
		}
	}
	return out
}

// delaysTermination reports whether a pod's termination must wait for this table. A broken IPv6 table delays
// no pod, because every pod has IPv4 and most need nothing else.
func (t *table) delaysTermination(uid types.UID) bool {
	if t.broken && t.env.Family != clusternet.IPv4 {
		return false
	}
	return !t.loaded || t.routed[uid] > 0 || t.removalPending[uid] || t.removalInFlight[uid]
}

// flush writes the pending change, unless a read or write is in progress. The first change also waits for
// servicesLoaded: all Services have their rules, or the wait for them has timed out. synced reports that the
// kernel has the wanted rules.
func (t *table) flush(servicesLoaded bool) (todo []effect, synced bool) {
	if t.phase == loading {
		if t.plan == nil || !servicesLoaded {
			return nil, false
		}
		t.plan.Settle() // every Service is set, so free what the kernel has for ports that are gone
		t.change = t.plan.Repair(t.kernel)
		t.kernel = ruleset.Rules{}
		t.phase = idle
	}
	if t.phase != idle {
		return nil, false
	}
	if t.change.Empty() {
		t.loaded = true
		t.fails = 0
		t.broken = false
		clear(t.removalPending)
		return t.scheduleReadIfStale(), true
	}
	todo = []effect{write{t.env.Family, t.change}}
	t.phase = writing
	t.flows, t.change = t.change.Flows, ruleset.Change{}
	t.removalInFlight, t.removalPending = t.removalPending, map[types.UID]bool{}
	return todo, false
}

// readDone handles the result of a read.
func (t *table) readDone(rules ruleset.Rules, err error) (todo []effect) {
	switch {
	case err != nil:
		return t.retry()
	case t.phase == loading && t.plan == nil:
		t.fails = 0
		t.kernel = rules
		t.plan = ruleset.NewPlan(t.env, rules)
		for _, name := range slices.Sorted(maps.Keys(t.unplanned)) {
			todo = append(todo, t.setService(name, t.unplanned[name])...)
		}
		t.unplanned = nil
	case t.phase == reading:
		c := t.plan.Repair(rules)
		differs := len(c.Chains)+len(c.Stores)+len(c.Elements) > 0
		// Without a failed or pending write, only another program can have caused a difference.
		if differs && t.fails == 0 && t.change.Empty() {
			todo = append(todo, logRepair{t.env.Family, len(c.Chains), len(c.Elements)})
		}
		c.Flows = append(c.Flows, t.change.Flows...)
		t.change = c
		t.phase = idle
	}
	return todo
}

// writeDone handles the result of a write.
func (t *table) writeDone(err error) []effect {
	if t.phase != writing {
		return nil
	}
	attempted := t.removalInFlight
	t.removalInFlight = map[types.UID]bool{}
	if err == nil {
		t.phase = idle
		t.fails = 0
		t.loaded = true
		t.broken = false
		return t.scheduleReadIfStale()
	}
	// The next write must cover the pod removals and conntrack entries of the failed one.
	maps.Copy(t.removalPending, attempted)
	t.change.Flows = append(t.flows, t.change.Flows...)
	if errors.Is(err, netproxy.ErrDiffers) && t.fails == 0 { // the kernel's table was not as expected: reread it without backoff
		t.fails++
		return t.read()
	}
	return t.retry()
}

// retry schedules a read after a failure.
func (t *table) retry() []effect {
	t.fails++
	delay := backoff.Delay(t.fails, retryMin, retryMax)
	if t.phase != loading {
		t.phase = waiting
	}
	t.readScheduled, t.broken = true, true
	return []effect{wait{delay, look{t.env.Family}}}
}

func (t *table) read() []effect {
	t.phase, t.stale = reading, false
	return []effect{read{t.env.Family}}
}

// markStale records that another program has changed the table.
func (t *table) markStale() []effect {
	t.stale = true
	return t.scheduleReadIfStale()
}

// scheduleReadIfStale schedules a read if the table is stale.
func (t *table) scheduleReadIfStale() []effect {
	if !t.stale || t.readScheduled || t.phase == loading {
		return nil
	}
	t.readScheduled = true
	return []effect{wait{settleFor, look{t.env.Family}}}
}

// startScheduledRead starts the scheduled read. While the kernel is busy, the read is scheduled again afterwards.
func (t *table) startScheduledRead() []effect {
	t.readScheduled = false
	switch {
	case t.phase == loading && t.plan == nil:
		return []effect{read{t.env.Family}}
	case t.phase == idle, t.phase == waiting:
		return t.read()
	}
	return nil
}
