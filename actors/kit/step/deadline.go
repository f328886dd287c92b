package step

import "time"

// Deadline says when a background call is overdue, and what happens then.
type Deadline struct {
	limit   time.Duration
	cancel  bool
	silence bool
}

// CancelAfter reports a call that takes longer than d, and ends its context. Use it if an interruption is harmless,
// and the actor tries again later.
func CancelAfter(d time.Duration) Deadline { return Deadline{limit: d, cancel: true} }

// ReportAfter reports a call that takes longer than d, and lets it continue. Use it for file system work, for users'
// hooks, and for a call whose outcome would be unknown after an interruption.
func ReportAfter(d time.Duration) Deadline { return Deadline{limit: d} }

// ReportSilence is [ReportAfter] for a call that may take any time while it makes progress, such as a pull.
func ReportSilence(d time.Duration) Deadline { return Deadline{limit: d, silence: true} }

// Stream declares a call that runs until its actor cancels it, such as a watch or a server. It is never overdue.
var Stream = Deadline{}
