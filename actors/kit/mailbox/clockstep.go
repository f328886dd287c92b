package mailbox

import (
	"context"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/internal/wallclock"
)

// StepCheck is how often [Work.AfterOrStep] checks the wall clock. A check does not wake the actor.
const StepCheck = 10 * time.Second

func (w *work) AfterOrStep(ctx actor.Context, d time.Duration, message any) context.CancelFunc {
	return w.after(ctx, d, message, w.afterOrStep)
}

// afterOrStep is [Driver.AfterFunc] that also calls f when the wall clock is stepped.
func (w *work) afterOrStep(d time.Duration, f func()) (stop func()) {
	t := &stepTimer{driver: w.driver, began: w.driver.Now(), wait: d, fire: f}
	t.arm(d)
	return t.stop
}

// stepTimer calls fire after wait, or earlier if the wall clock jumps (is stepped, for example by NTP).
// Go's timers use the monotonic clock and miss such a jump, so stepTimer polls for one.
type stepTimer struct {
	driver Driver
	began  time.Time
	wait   time.Duration
	fire   func()

	mu      sync.Mutex
	cancel  func()
	stopped bool
}

// arm schedules the expiry or the next check of the clock, whichever is first.
func (t *stepTimer) arm(left time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case t.stopped:
	case left <= StepCheck:
		t.cancel = t.driver.AfterFunc(left, t.fire)
	default:
		t.cancel = t.driver.AfterFunc(StepCheck, t.check)
	}
}

func (t *stepTimer) check() {
	if now := t.driver.Now(); wallclock.Step(t.began, now) != 0 {
		t.fire()
	} else {
		t.arm(t.wait - now.Sub(t.began))
	}
}

func (t *stepTimer) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = true
	t.cancel()
}
