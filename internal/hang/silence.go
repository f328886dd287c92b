package hang

import "time"

// Cause is why an unresponsive process has not been killed.
type Cause int

// The causes.
const (
	Unknown      Cause = iota // nothing explains the silence, but the timeout has not passed yet
	Starved                   // the process waits for a CPU
	Blocked                   // the process waits in the kernel, or the data disk stalls
	RestartLimit              // too many of its predecessors were killed
	NotOwned                  // the process is the host's
)

// sample is the scheduler's view of a process, over all its threads.
type sample struct {
	exists   bool
	runnable bool
	blocked  bool          // in uninterruptible sleep
	ran      time.Duration // on a CPU, since the start
	queued   time.Duration // waiting for a CPU, since the start
}

// silence adds up the time in which a process could have responded.
type silence struct {
	counted time.Duration
	cause   Cause // in the last step
	last    sample
}

// add counts the step that ends with now.
func (s *silence) add(now sample) {
	ran := max(0, now.ran-s.last.ran) // the sums drop when a thread exits
	queued := max(0, now.queued-s.last.queued)
	s.last = now
	if now.blocked {
		s.cause = Blocked
		return
	}
	if now.runnable && ran == 0 { // the kernel accounts for a wait only when it ends
		queued = step
	}
	// CPU time always counts, so that an endless loop on a busy host is a hang too.
	usable := min(step, max(ran, step-queued))
	s.counted += usable
	s.cause = Unknown
	if usable < step/2 {
		s.cause = Starved
	}
}
