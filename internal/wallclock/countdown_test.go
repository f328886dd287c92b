package wallclock_test

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
)

// A Countdown runs for limit from a stored time, which is really age old. A clock step must not shorten it. If it is
// long overdue when first observed, the clock may be ahead, so it runs again for at most an hour. left is the expected
// remainder. Every result includes the minute between the two observations. A stored time that seems to be in the
// future counts from the first observation.
func TestCountdown(t *testing.T) {
	const minute, hour, year = time.Minute, time.Hour, 365 * 24 * time.Hour
	// The clock is wrong by first at the first observation, and by second a minute later.
	for name, c := range map[string]struct{ age, limit, first, second, left time.Duration }{
		"correct clock":          {hour, 5 * hour, 0, 0, 4*hour - minute},
		"step forward":           {hour, 5 * hour, 0, year, 4*hour - minute},
		"step back":              {0, 5 * hour, 0, -year, 5*hour - minute},
		"start ahead":            {hour, 5 * hour, year, year, hour - minute},
		"start ahead, corrected": {hour, 5 * hour, year, 0, 4*hour - minute},
		"start behind":           {hour, 5 * hour, -year, 0, 5*hour - minute},
		"short downtime":         {hour + minute, hour, 0, 0, -2 * minute},
		"long downtime":          {year, 10 * minute, 0, 0, 9 * minute},
		"limit of zero":          {year, 0, 0, 0, -minute},
	} {
		var countdown wallclock.Countdown
		began := time.Now()
		stored, now := began.Add(-c.age), clocktest.Stepped(began.Add(minute), c.second)
		countdown.Observe(stored, clocktest.Stepped(began, c.first))
		countdown.Observe(stored, now)
		if left := c.limit - now.Sub(countdown.Start(c.limit)).Round(time.Second); left != c.left {
			t.Errorf("%s: %s left, want %s", name, left, c.left)
		}
	}
}
