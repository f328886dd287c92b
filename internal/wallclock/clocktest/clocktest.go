// Package clocktest provides clocks whose wall time a test can step, as NTP does: timers and
// monotonic readings are not affected.
package clocktest

import (
	"sync/atomic"
	"time"
	"unsafe"
)

// origin is a time with a monotonic reading, which [time.Now] lacks inside testing/synctest.
var origin = time.Now()

// Stepped returns what a clock reads at t after its wall time was stepped by step in total.
// The wall time must be between the years 1885 and 2157.
func Stepped(t time.Time, step time.Duration) time.Time {
	// Package time cannot move one reading without the other. So move both, and move the monotonic reading
	// back through layout, which mirrors the first fields of time.Time.
	type layout struct {
		_         uint64
		monotonic time.Duration
	}
	unstepped := origin.Add(t.Sub(origin)) // t, with a monotonic reading
	stepped := unstepped.Add(step)
	(*layout)(unsafe.Pointer(&stepped)).monotonic -= step
	// Equal compares the monotonic readings. After Round(0), Sub compares the wall readings.
	if !stepped.Equal(unstepped) || stepped.Round(0).Sub(unstepped) != step {
		panic("clocktest: the time is out of range, or the layout of time.Time has changed")
	}
	return stepped
}

// Clock follows [time.Now], plus its steps. The zero value is ready for concurrent use.
type Clock struct{ offset atomic.Int64 }

// Step moves the wall time by d.
func (c *Clock) Step(d time.Duration) { c.offset.Add(int64(d)) }

// Now reads the clock.
func (c *Clock) Now() time.Time { return Stepped(time.Now(), time.Duration(c.offset.Load())) }
