package history

import (
	"math"
	"slices"
	"time"
)

// After the wall clock is set back, one timestamp can refer to several points in the history. This file splits the
// history into periods between such steps, and picks the period for a query's time. In a file, batch or segment,
// "after" is the version that precedes it and "since" is that version's time. "earliest" and "until" bound the
// times of its own changes, so earliest < since reveals a step.

// startsWithClockStep reports whether the clock was set back before b's first change. That change gets
// the first block of a new file, so times never decrease within a file, and the head of that block shows the step.
func (b *batch) startsWithClockStep() bool {
	return len(b.changes) > 0 && millis(b.changes[0].Time) < b.since
}

// period is a range of versions, (after, upTo], in which the clock was not set back.
type period struct{ after, upTo uint64 }

// precedes reports whether version was written before some moment within p. Outside p, the order of
// versions decides. Within p, the timestamps do: datedEarlier is the result of comparing them.
func (p period) precedes(version uint64, datedEarlier bool) bool {
	if version <= p.after {
		return true
	}
	return version <= p.upTo && datedEarlier
}

// clockSteps returns the versions after which the clock was set back, in order.
func (v *view) clockSteps() (after []uint64) {
	for _, f := range v.files {
		if f.earliest < f.since {
			after = append(after, f.after)
		}
	}
	for _, b := range v.pending {
		version, last := b.after, b.since
		for _, c := range b.changes {
			if millis(c.Time) < last {
				after = append(after, version)
			}
			version, last = c.Seq, millis(c.Time)
		}
	}
	return after
}

// maxPause is the longest time without a change in a running cluster, whose nodes report their status.
const maxPause = 10 * time.Minute

// periodAt returns the period to which the time at refers: the one with the closest earlier change. If the
// clock showed that time more than once, the latest period wins. segments are the history's files, followed
// by its unwritten changes.
func (v *view) periodAt(at time.Time, segments []segment) period {
	steps := v.clockSteps()
	var version uint64
	var closest time.Time
	for i, p := range segments {
		// The next file has a closer change if it follows without a clock step and ends by that time.
		hasCloser := i+1 < len(v.files) && segments[i+1].earliest == segments[i+1].since && segments[i+1].until <= at.UnixMilli()
		if len(steps) == 0 || p.earliest > at.UnixMilli() || hasCloser {
			continue
		}
		for c, err := range p.changes(Select{}) {
			if err != nil {
				break // Past reports the damage if it needs this segment
			}
			// A later change wins unless it is dated more than maxPause before the best one so far.
			if !c.Time.After(at) && closest.Sub(c.Time) <= maxPause {
				version, closest = c.Version, c.Time
			}
		}
	}
	// The period lies between the steps on either side of version.
	i, _ := slices.BinarySearch(steps, version)
	bounds := slices.Concat([]uint64{0}, steps, []uint64{math.MaxUint64})
	return period{bounds[i], bounds[i+1]}
}
