package sim

import (
	"time"

	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
)

// StepClock steps the host's wall clock, as NTP or an administrator does. Timers are not affected.
func (h *Host) StepClock(d time.Duration) {
	if !h.Clock.Steppable {
		h.world.Failf("the clock of %s is not steppable", h.Name)
	}
	h.world.Note("%s steps its clock by %s", h.Name, d)
	h.Clock.stepped += d
}

// read applies the clock's steps to t.
func (c Clock) read(t time.Time) time.Time {
	if !c.Steppable {
		return t
	}
	return clocktest.Stepped(t, c.stepped)
}
