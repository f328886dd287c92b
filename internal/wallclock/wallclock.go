// Package wallclock handles a wall clock that is wrong or is stepped, for example by NTP after a boot.
//
// A time from [time.Now] has a wall reading and a monotonic reading. Timers, and differences between
// two such times, use the monotonic reading and ignore steps. A stored time has only the wall reading.
package wallclock

import (
	"cmp"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
)

const (
	// Tolerance is how far a stored time can be ahead of the clock because of ordinary skew between nodes.
	Tolerance = 5 * time.Minute
	// minStep exceeds the delay between the two readings of one call of [time.Now].
	minStep = 2 * time.Second
)

// Earliest precedes every release of Troupe, so a clock that reads less is wrong.
var Earliest = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// wallOnly strips the monotonic reading of t, so that differences with it use the wall clock.
func wallOnly(t time.Time) time.Time { return t.Round(0) }

// Step returns how far the wall clock was stepped between two of its readings: negative for
// backward, and 0 for not at all. A suspend of the host counts as a step forward.
func Step(before, after time.Time) time.Duration {
	wallElapsed := wallOnly(after).Sub(wallOnly(before))
	monotonicElapsed := after.Sub(before)
	step := wallElapsed - monotonicElapsed
	if step.Abs() < minStep {
		return 0
	}
	return step
}

// IsFuture reports whether the stored time of a past event is so far after now that a clock is or was wrong.
func IsFuture(stored, now time.Time) bool { return wallOnly(stored).Sub(now) > Tolerance }

// Anchor gives the stored time of a past event a monotonic reading, so that later steps do not
// change its age. A time in the future becomes now.
func Anchor(stored, now time.Time) time.Time {
	if IsFuture(stored, now) {
		return now
	}
	return now.Add(wallOnly(stored).Sub(now))
}

// Backdate returns the start of validity for a CA that is needed from t. It is no later than
// [Earliest], so a CA that was created while the clock was ahead is valid after the correction.
func Backdate(t time.Time) time.Time {
	if t.After(Earliest) {
		return Earliest
	}
	return t
}

// Expiry returns the end of validity for a CA that is created now. Its lifetime counts from no earlier than
// [Earliest], so a CA that was created while the clock was behind is valid after the correction.
func Expiry(now time.Time, lifetime time.Duration) time.Time {
	if now.Before(Earliest) {
		return Earliest.Add(lifetime)
	}
	return now.Add(lifetime)
}

// Anchors remembers the [Anchor] of each stored time that a controller is waiting on.
// The zero value is ready for use.
type Anchors struct{ current, previous map[int64]time.Time }

// Age returns the time that has passed since stored, without the steps since its first use.
func (a *Anchors) Age(stored, now time.Time) time.Duration {
	key := stored.UnixNano()
	anchor := cmp.Or(a.current[key], a.previous[key], Anchor(stored, now))
	if a.current == nil {
		a.current = map[int64]time.Time{}
	}
	a.current[key] = anchor
	return now.Sub(anchor)
}

// Sweep forgets the times that were not used since the previous Sweep.
func (a *Anchors) Sweep() { a.current, a.previous = nil, a.current }

// Format returns the size of a difference between clocks, such as "3h".
func Format(d time.Duration) string {
	d = d.Abs()
	if d > 10*time.Minute {
		d = d.Round(time.Minute)
	}
	return duration.HumanDuration(d.Round(time.Second))
}

// Describe returns a clock's offset from another clock, such as "3h ahead of" or "40d behind".
func Describe(offset time.Duration) string {
	if offset < 0 {
		return Format(offset) + " behind"
	}
	return Format(offset) + " ahead of"
}
