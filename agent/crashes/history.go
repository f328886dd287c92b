// Package crashes counts the agent's unplanned exits. Each agent records in the run directory that
// it is running, and the next one determines how it exited. That needs no help from systemd or the keeper.
package crashes

import "time"

// Cause is the kind of a crash, and the value of the metric label "cause".
type Cause string

// The causes of a crash.
const (
	Panic   Cause = "panic"   // the Go runtime printed a stack trace: a panic, a fatal error, SIGQUIT or SIGABRT
	Failure Cause = "failure" // the agent exited because a component, such as a root supervisor, failed
	Killed  Cause = "killed"  // the process left no trace, as after SIGKILL
	Hung    Cause = "hung"    // the agent exited because an actor did not finish a message
)

// A crash loop is loopCrashes crashes within loopWindow. It is over after loopOverAfter without a crash.
const (
	loopCrashes   = 3
	loopWindow    = time.Hour
	loopOverAfter = 10 * time.Minute
)

// Crash is one unplanned exit.
type Crash struct {
	Time    time.Time `json:"time"` // for Killed, when the next agent started
	Cause   Cause     `json:"cause"`
	Message string    `json:"message,omitempty"` // can contain any tenant's data
}

// History has the crashes since the host booted, or since "troupe down".
type History struct {
	Counts map[Cause]int `json:"counts,omitempty"`
	Recent []time.Time   `json:"recent,omitempty"` // the crashes of the hour that ends with Last, oldest first
	Last   Crash         `json:"last,omitzero"`
}

func (h *History) add(c Crash) {
	if h.Counts == nil {
		h.Counts = map[Cause]int{}
	}
	h.Counts[c.Cause]++
	var recent []time.Time
	for _, earlier := range h.Recent {
		if c.Time.Sub(earlier).Abs() < loopWindow { // the clock may have been set back
			recent = append(recent, earlier)
		}
	}
	h.Recent = append(recent, c.Time)
	h.Last = c
}

// IsLooping reports whether the agent is in a crash loop.
func (h History) IsLooping(now time.Time) bool {
	return len(h.Recent) >= loopCrashes && now.Sub(h.Last.Time).Abs() < loopOverAfter
}
