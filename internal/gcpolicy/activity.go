package gcpolicy

import "time"

const (
	sampleInterval = 2 * time.Second
	// window is the time over which allocations are summed. Within it, the replica evicts what a burst has decoded.
	window = 30 * time.Second
	// minBurstBytes is over twice what the probes, listings and heartbeats of a full node allocate in a window.
	// Otherwise its agent would never become quiet.
	minBurstBytes = 96 << 20
)

// heapSample is a reading of the heap, in bytes.
type heapSample struct {
	allocated uint64 // since the process started
	live      uint64
}

type transition int

const (
	unchanged transition = iota
	becameBusy
	becameQuiet
)

// activity tells a busy process from a quiet one by its allocations. A process starts busy.
type activity struct {
	quiet     bool
	allocated [window/sampleInterval + 1]uint64 // of the last samples, newest first
}

// observe must be called once per sampleInterval.
func (a *activity) observe(heap heapSample) transition {
	copy(a.allocated[1:], a.allocated[:])
	a.allocated[0] = heap.allocated
	inWindow := heap.allocated - a.allocated[len(a.allocated)-1]
	// A burst would cause more than one collection per window at quietPercent.
	burst := max(minBurstBytes, heap.live*quietPercent/100)
	switch {
	case a.quiet && inWindow > burst:
		a.quiet = false
		return becameBusy
	case !a.quiet && inWindow < burst/2: // the gap keeps a steady load from switching back and forth
		a.quiet = true
		return becameQuiet
	}
	return unchanged
}
