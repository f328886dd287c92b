package history

import (
	"math"
	"slices"
	"time"
)

// stepsBack reports whether the clock was set back before b's first change. That change gets
// the first block of a new file, so times never decrease within a file, and its first head shows the step.
func (b *batch) stepsBack() bool { return len(b.changes) > 0 && millis(b.changes[0].Time) < b.since }

// period is a range of versions, (after, upTo], in which the clock was not set back.
type period struct{ after, upTo uint64 }

// precedes reports whether a version precedes a moment of p. Its date counts only within p.
func (p period) precedes(version uint64, datedEarlier bool) bool {
	return version <= p.after || version <= p.upTo && datedEarlier
}

// stepsBack returns the versions after which the clock was set back, in order.
func (v *view) stepsBack() (after []uint64) {
	for _, f := range v.files {
		if f.earliest < f.since {
			after = append(after, f.after)
		}
	}
	for _, b := range v.tail {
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

// periodAt returns the period in which the clock read at: the one with the closest change before
// at. If the clock read at more than once, the latest period wins.
func (v *view) periodAt(at time.Time, parts []part) period {
	steps := v.stepsBack()
	var version uint64
	var closest time.Time
	for i, p := range parts {
		hasCloser := i+1 < len(v.files) && parts[i+1].earliest == parts[i+1].since && parts[i+1].until <= at.UnixMilli()
		if len(steps) == 0 || p.earliest > at.UnixMilli() || hasCloser {
			continue
		}
		for c, err := range p.changes(Select{}) {
			if err != nil {
				break // Past reports the damage if it needs this part
			}
			if !c.Time.After(at) && closest.Sub(c.Time) <= maxPause {
				version, closest = c.Version, c.Time
			}
		}
	}
	i, _ := slices.BinarySearch(steps, version)
	bounds := slices.Concat([]uint64{0}, steps, []uint64{math.MaxUint64})
	return period{bounds[i], bounds[i+1]}
}
