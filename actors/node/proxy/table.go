package proxy

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/step"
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
	env       ruleset.Env // the IP family and the node's settings for the rules
	kernel    netproxy.Table
	work      mailbox.Work
	log       *slog.Logger
	afterCall func(actor.Context) // runs once the result of a read or write is handled

	phase     phase
	unplanned map[string]ruleset.Service // loading: what was computed before there was a plan
	initial   ruleset.Rules              // loading: what the kernel had
	plan      *ruleset.Plan              // the desired rules; nil: the kernel has not been read yet
	change    ruleset.Change             // waits to be written
	stale     bool                       // another program may have changed the kernel's table
	nextRead  step.Timer                 // after a failure, or while stale
	loaded    bool                       // the kernel has had the wanted rules at least once
	fails     int                        // consecutive failures
	broken    bool                       // a retry was needed, and none has succeeded
	failing   bool                       // a failure was logged, and no recovery yet

	// The pods of this node to which rules lead.
	routed          map[types.UID]int  // the number of endpoints that do, in all Services
	removalPending  map[types.UID]bool // none does, but the change is not written yet
	removalInFlight map[types.UID]bool // none does, and the change is in flight
}

func (p *proxy) addTable(kernel netproxy.Table, env ruleset.Env) {
	p.tables = append(p.tables, &table{
		env: env, kernel: kernel, work: p.work, log: p.config.Log, afterCall: p.afterTableCall,
		unplanned: map[string]ruleset.Service{},
		routed:    map[types.UID]int{}, removalPending: map[types.UID]bool{}, removalInFlight: map[types.UID]bool{},
	})
}

// setService puts a Service's rules into the plan.
func (t *table) setService(name string, rules ruleset.Service) {
	if t.plan == nil {
		t.unplanned[name] = rules
		return
	}
	if len(rules.Ports) == 0 && len(t.plan.Service(name).Ports) == 0 {
		return // most Services have only one family
	}
	before := t.plan.Service(name)
	change, conflicts, err := t.plan.Set(name, rules)
	after := t.plan.Service(name) // without the endpoints of a port that gets no rules
	// Count up first, so that only a removed pod reaches zero.
	for uid := range routedPods(after) {
		t.routed[uid]++
		delete(t.removalPending, uid)
	}
	for uid := range routedPods(before) {
		t.routed[uid]--
		if t.routed[uid] == 0 {
			delete(t.routed, uid)
			t.removalPending[uid] = true
		}
	}
	t.change = t.change.Then(change) // merges change into the one that waits to be written
	if err != nil {
		t.log.Warn("failed to compute the rules for a Service port", slog.String("service", name), slog.Any("error", err))
	}
	for _, l := range conflicts {
		err := fmt.Errorf("%v is used by the older Service %s: give one of the two another address or port", l.Front, l.To)
		t.log.Warn("address and port are already used by another Service", slog.String("service", l.Service), slog.Any("error", err))
	}
}

// routedPods yields the pod of each endpoint on this node to which a Service's rules lead, unless it is terminating.
func routedPods(rules ruleset.Service) iter.Seq[types.UID] {
	return func(yield func(types.UID) bool) {
		for _, p := range rules.Ports {
			for _, list := range [][]ruleset.Endpoint{p.Any, p.Local} {
				for _, e := range list {
					isRouted := e.Local && !e.Leaving && e.Pod != ""
					if isRouted && !yield(e.Pod) {
						return
					}
				}
			}
		}
	}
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
func (t *table) flush(ctx actor.Context, servicesLoaded bool) (synced bool) {
	if t.phase == loading {
		if t.plan == nil || !servicesLoaded {
			return false
		}
		t.plan.Settle() // every Service is set, so free what the kernel has for ports that are gone
		t.change = t.plan.Repair(t.initial)
		t.initial = ruleset.Rules{}
		t.phase = idle
	}
	if t.phase != idle {
		return false
	}
	if !t.change.Empty() {
		t.write(ctx)
		return false
	}
	clear(t.removalPending)
	t.succeeded(ctx)
	return true
}

func (t *table) read(ctx actor.Context) {
	if t.phase != loading {
		t.phase, t.stale = reading, false
	}
	step.Call(ctx, t.work, "read Service rules", step.CancelAfter(2*time.Minute), t.kernel.Read, t.readDone)
}

func (t *table) readDone(ctx actor.Context, rules ruleset.Rules, err error) {
	t.logResult("failed to read the nftables rules for Services", err)
	switch {
	case err != nil:
		t.retry(ctx)
	case t.phase == loading && t.plan == nil:
		t.fails = 0
		t.initial = rules
		t.plan = ruleset.NewPlan(t.env, rules)
		for _, name := range slices.Sorted(maps.Keys(t.unplanned)) {
			t.setService(name, t.unplanned[name])
		}
		t.unplanned = nil
	case t.phase == reading:
		c := t.plan.Repair(rules)
		differs := len(c.Chains)+len(c.Stores)+len(c.Elements) > 0
		// Without a failed or pending write, only another program can have caused a difference.
		if differs && t.fails == 0 && t.change.Empty() {
			t.log.Warn("another process changed the nftables rules for Services, restoring them",
				slog.String("family", t.env.Family.String()), slog.Int("chains", len(c.Chains)), slog.Int("elements", len(c.Elements)))
		}
		c.Flows = append(c.Flows, t.change.Flows...)
		t.change = c
		t.phase = idle
	}
	t.afterCall(ctx)
}

// write applies the pending change, and then deletes stale conntrack entries.
func (t *table) write(ctx actor.Context) {
	kernel, log, change := t.kernel, t.log, t.change
	t.phase = writing
	t.change = ruleset.Change{}
	t.removalInFlight, t.removalPending = t.removalPending, map[types.UID]bool{}
	step.Do(ctx, t.work, "update Service rules", step.ReportAfter(2*time.Minute), func(c context.Context) error {
		if err := kernel.Change(c, change); err != nil {
			return err
		}
		if err := kernel.Cut(c, change.Flows); err != nil {
			// The entries expire once they are idle.
			log.Warn("failed to delete stale conntrack entries", slog.Any("error", err))
		}
		return nil
	}, func(ctx actor.Context, err error) {
		t.logResult("failed to update the nftables rules for Services", err)
		if err != nil {
			t.writeFailed(ctx, change, err)
		} else {
			t.succeeded(ctx)
		}
		clear(t.removalInFlight)
		t.afterCall(ctx)
	})
}

// succeeded records that the kernel has the wanted rules, except for the pending change.
func (t *table) succeeded(ctx actor.Context) {
	t.phase = idle
	t.fails = 0
	t.loaded = true
	t.broken = false
	if t.stale {
		t.scheduleRead(ctx, settleFor)
	}
}

func (t *table) writeFailed(ctx actor.Context, change ruleset.Change, err error) {
	// The next write must cover the pod removals and conntrack entries of the failed one.
	maps.Copy(t.removalPending, t.removalInFlight)
	t.change.Flows = append(change.Flows, t.change.Flows...)
	if errors.Is(err, netproxy.ErrDiffers) && t.fails == 0 { // the kernel's table was not as expected: reread it without backoff
		t.fails++
		t.read(ctx)
		return
	}
	t.retry(ctx)
}

// retry schedules a read after a failure.
func (t *table) retry(ctx actor.Context) {
	t.fails++
	t.broken = true
	if t.phase != loading {
		t.phase = waiting
	}
	t.scheduleRead(ctx, backoff.Delay(t.fails, retryMin, retryMax))
}

// markStale records that another program has changed the table.
func (t *table) markStale(ctx actor.Context) {
	t.stale = true
	if t.phase != loading {
		t.scheduleRead(ctx, settleFor)
	}
}

// scheduleRead reads the table after d, unless a read is already scheduled. If a call is in flight by then, the
// read is scheduled again afterwards.
func (t *table) scheduleRead(ctx actor.Context, d time.Duration) {
	if t.nextRead.Pending() {
		return
	}
	t.nextRead.Set(ctx, t.work, "sync Service rules", d, func(ctx actor.Context) {
		if t.phase != reading && t.phase != writing {
			t.read(ctx)
		}
	})
}

// logResult logs a table's first failure, its recovery, and every conflict.
func (t *table) logResult(what string, err error) {
	family := slog.String("family", t.env.Family.String())
	switch {
	case errors.Is(err, netproxy.ErrDiffers):
		t.log.Warn(what, family, slog.Any("error", err))
	case err != nil && !t.failing:
		t.log.Error(what, family, slog.Any("error", err))
		t.failing = true
	case err == nil && t.failing:
		t.log.Info("updates of the nftables rules for Services recovered", family)
		t.failing = false
	}
}
