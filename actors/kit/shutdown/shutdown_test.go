package shutdown

import (
	"testing"
	"time"
)

// A node shutdown stops pods in steps, lowest priority first, and reserves 10 s for critical pods. Priorities share a
// step if their own would be shorter than minStep (5 s), so 12 s allow two steps of 6 s. With the reserve, two ordinary
// priorities get (60 - 10) / 2 = 25 s each. The reserve applies only while both ordinary and critical pods run. Five
// priorities in two steps split as 3 + 2.
func TestNextStep(t *testing.T) {
	const critical = 2_000_000_000
	for name, c := range map[string]struct {
		priorities []int32       // of the running pods
		left       time.Duration // seconds until the deadline
		upTo       int32         // want: the highest priority that stops next
		grace      time.Duration // want: the seconds that this step gets
	}{
		"one priority gets all the time":     {[]int32{0, 0}, 60, 0, 60},
		"priorities share it equally":        {[]int32{1000, -5, 0, 0}, 60, -5, 20},
		"critical pods have a reserve":       {[]int32{0, 1, critical}, 60, 0, 25},
		"critical pods get what is left":     {[]int32{critical, critical + 1000}, 40, critical, 20},
		"many priorities share steps":        {[]int32{1, 2, 3, 4, 5}, 12, 3, 6},
		"the reserve holds when time is out": {[]int32{0, 1, critical}, 9, 1, 0},
		"after the deadline all stop":        {[]int32{0, 1}, -1, 1, 0},
	} {
		upTo, grace := NextStep(c.priorities, Request{Left: c.left * time.Second, Critical: 10 * time.Second})
		if upTo != c.upTo || grace != c.grace*time.Second {
			t.Errorf("%s: up to %d within %s, want %d within %ds", name, upTo, grace, c.upTo, int(c.grace))
		}
	}
}
