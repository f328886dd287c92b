package sim

import (
	"iter"
	"time"
)

// blocking runs background calls as coroutines, so that a fake can take virtual time and then see
// whether its context was cancelled. Only one coroutine, or the world, runs at any moment.
type blocking struct {
	yield func(time.Duration) bool // of the call that is running
	stops []func()
}

// AllowBlocking enables [World.Block]. Call release at the end of the scenario, to finish blocked calls.
func (w *World) AllowBlocking() (release func()) {
	w.blocking = &blocking{}
	return func() {
		for _, stop := range w.blocking.stops {
			stop()
		}
	}
}

// Block suspends the current background call for d. It returns false if the call's agent has crashed or
// the scenario is over. The caller must then return without side effects.
func (w *World) Block(d time.Duration) bool {
	yield := w.blocking.yield
	resumed := yield(d)
	w.blocking.yield = yield
	return resumed
}

// call runs f as a background call of the agent process l, and then calls done.
func (w *World) call(l *life, f, done func()) {
	if w.blocking == nil {
		f()
		done()
		return
	}
	next, stop := iter.Pull(func(yield func(time.Duration) bool) {
		w.blocking.yield = yield
		f()
	})
	w.blocking.stops = append(w.blocking.stops, stop)
	var resume func()
	resume = func() {
		if d, blocked := next(); blocked {
			w.after(d, l, resume)
		} else {
			done()
		}
	}
	resume()
}
