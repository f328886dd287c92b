package containerworker

import (
	"fmt"
	"time"

	"github.com/asynkron/protoactor-go/actor"
)

// The kinds of timer. An epoch is the value of a counter that the state increments to invalidate a timer without
// setting another.
type (
	retry      struct{ epoch uint64 } // try again to get the images and start the container
	look       struct{ epoch uint64 } // inspect the container
	settled    struct{ epoch uint64 } // replace the reported failure with its back-off
	unanswered struct{}               // the images actor has not replied in time
	killDue    struct{ epoch uint64 } // the grace period has expired
	insist     struct{ epoch uint64 } // resend a signal that failed
	hookDue    struct{ epoch uint64 } // repeat a hook that the runtime could not run
)

// scheduledRetry is the time of the retry timer that was set in an epoch.
type scheduledRetry struct {
	epoch uint64
	at    time.Time
}

// startTimer sets a timer, in place of the pending timer of the same kind.
func (w *worker) startTimer(ctx actor.Context, e startTimer) {
	s := &w.state
	set := func(name string, due func() []effect) {
		w.timers.Set(ctx, w.work, name, name, e.delay, func(ctx actor.Context) { w.apply(ctx, due()) })
	}
	switch m := e.message.(type) {
	case retry:
		w.nextRetry = scheduledRetry{m.epoch, w.work.Now().Add(e.delay)}
		set("retry start", func() []effect { return s.retry(m.epoch) })
	case look:
		set("next inspection", func() []effect { return s.inspectDue(m.epoch) })
	case settled:
		set("report back-off", func() []effect { return s.showBackOff(m.epoch) })
	case unanswered:
		set("repeat image request", s.imageRequestTimedOut)
	case killDue:
		set("end of grace period", func() []effect { return s.killDue(m.epoch) })
	case insist:
		set("retry signal", func() []effect { return s.retrySignal(m.epoch, w.work.Now()) })
	case hookDue:
		set("retry lifecycle hook", func() []effect { return s.retryHook(m.epoch) })
	case replaceOverdue:
		set("report slow replacement", func() []effect { return s.replaceOverdue(m.attempt) })
	case resizeDue:
		set("retry resize", func() []effect { return s.resize(w.work.Now()) })
	default:
		panic(fmt.Errorf("unknown timer %T", m))
	}
}
