package podworker

import (
	"fmt"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
)

// The timers of the lifecycle. An epoch is the value of a counter that the state increments to invalidate a timer
// without setting another.
type (
	sandboxRetry       struct{ epoch uint64 }
	mountRetry         struct{ epoch uint64 }
	removeRetry        struct{ epoch uint64 }
	inspectRetry       struct{ epoch uint64 }
	isolateRetry       struct{ epoch uint64 }
	recreateDue        struct{ epoch uint64 }
	lookupRetry        struct{ request lookupContainers }
	purgeRetry         struct{ request purge }
	gracePeriodExpired struct{ at time.Time }
	expired            struct{ at time.Time } // activeDeadlineSeconds has passed
	withdrawTimedOut   struct{}
)

const mountTimer = "retry mount"

// startTimer sets a timer, in place of the pending timer of the same kind.
func (w *worker) startTimer(ctx actor.Context, e wait) {
	s := &w.state
	set := func(name string, due func() []effect) {
		w.timers.Set(ctx, w.work, name, name, e.delay, func(ctx actor.Context) { w.apply(ctx, due()) })
	}
	switch e.message.(type) {
	case sandboxRetry, mountRetry, devicesRetry, removeRetry:
		w.nextRetry = w.work.Now().Add(e.delay)
	}
	switch m := e.message.(type) {
	case sandboxRetry:
		set("retry sandbox", func() []effect { return s.sandboxRetry(m.epoch) })
	case mountRetry:
		set(mountTimer, func() []effect { return s.mountRetry(m.epoch) })
	case devicesRetry:
		set("retry devices", s.syncDevices)
	case removeRetry:
		set("retry removal", func() []effect { return s.removeRetry(m.epoch, w.work.Now()) })
	case unmountRetry:
		set("retry unmount", func() []effect { return []effect{unmountExternal{}} })
	case inspectRetry:
		set("retry inspection", func() []effect { return s.retryInspection(m.epoch) })
	case isolateRetry:
		set("retry network policies", func() []effect { return s.isolateAgain(m.epoch) })
	case cgroupRetry:
		set("retry resize", func() []effect { return s.retryPodCgroup(w.work.Now()) })
	case purgeRetry:
		set("retry removal of init containers", func() []effect { return []effect{m.request} })
	case recreateDue:
		set("re-create sandbox", func() []effect { return s.recreateDue(m.epoch) })
	case withdrawTimedOut:
		set("Service rules timeout", func() []effect { return s.withdrawn(w.work.Now()) })
	case drainDue:
		set("check ingress drain", func() []effect { return s.drainAgain(w.work.Now()) })
	case gracePeriodExpired:
		set("end of grace period", func() []effect { return s.graceOver(m.at, w.work.Now()) })
	case expired:
		set("active deadline", func() []effect { return s.deadlineExpired(m.at, w.work.Now()) })
	case lookupRetry: // replaces no timer, because several containers can be waiting
		step.After(ctx, w.work, "retry finding containers", e.delay, func(ctx actor.Context) { w.apply(ctx, []effect{m.request}) })
	default:
		panic(fmt.Errorf("unknown timer %T", m))
	}
}

// stopObsoleteMountTimer stops the timeout of a successful mount, which `troupe actors describe` would list as pending.
func (w *worker) stopObsoleteMountTimer() {
	if v := &w.state.volumes; v.phase == mountIdle && v.lastErr == nil {
		w.timers.Stop(mountTimer)
	}
}
