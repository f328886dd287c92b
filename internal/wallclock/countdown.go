package wallclock

import "time"

// CorrectionWait is how long an overdue [Countdown] waits for the clock to be corrected.
const CorrectionWait = time.Hour

// Countdown measures a time limit that counts from a stored time, and that deletes or stops
// something when it expires. Jumps of the wall clock after the first observation do not shorten it.
//
// A limit that is overdue by more than [Tolerance] at the first observation indicates either
// downtime or a clock that is ahead. It then runs again, for at most [CorrectionWait].
//
// The zero value is ready for use.
type Countdown struct {
	stored    time.Time     // the timestamp from which the limit counts
	firstSeen time.Time     // the first observation of stored
	age       time.Duration // how old stored was at firstSeen; reduced if the clock is set back
}

// Observe records the time from which the limit counts. Call it as soon as that time is known,
// even if there is no limit yet.
func (c *Countdown) Observe(stored, now time.Time) {
	stored = stored.Round(0) // strips the monotonic reading
	// A new timestamp restarts the countdown.
	if c.firstSeen.IsZero() || !stored.Equal(c.stored) {
		*c = Countdown{stored: stored, firstSeen: now, age: max(now.Sub(stored), 0)}
	}
	// Recompute the age at firstSeen: wall time since stored, minus monotonic time since firstSeen.
	// A smaller result means that the clock was set back.
	if age := max(now.Sub(stored)-now.Sub(c.firstSeen), 0); c.age-age >= minStep {
		c.age = age
	}
}

// Start returns the time from which limit counts, with a monotonic reading. It can move at each Observe.
func (c *Countdown) Start(limit time.Duration) time.Time {
	if c.age-limit > Tolerance { // overdue: expire min(limit, CorrectionWait) after firstSeen
		return c.firstSeen.Add(min(CorrectionWait-limit, 0))
	}
	return c.firstSeen.Add(-c.age)
}
