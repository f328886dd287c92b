package step

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// Deadline says when a background call is overdue, and what happens then. An overdue call is reported in an Event,
// and in "troupe why" until it returns.
type Deadline struct{ options mailbox.CallOptions }

// CancelAfter reports a call that takes longer than d, and ends its context. Use it if an interruption is harmless,
// and the actor tries again later.
func CancelAfter(d time.Duration) Deadline {
	return Deadline{mailbox.CallOptions{CancelAfter: d, ReportAfter: d}}
}

// TryFor is [CancelAfter] for a call whose timeout is an ordinary result, such as a health check. The call is
// reported only if it has not returned a minute later.
func TryFor(d time.Duration) Deadline {
	return Deadline{mailbox.CallOptions{CancelAfter: d, ReportAfter: d + time.Minute}}
}

// ReportAfter reports a call that takes longer than d, and lets it continue. Use it for file system work, for users'
// hooks, and for a call whose outcome would be unknown after an interruption.
func ReportAfter(d time.Duration) Deadline { return Deadline{mailbox.CallOptions{ReportAfter: d}} }

// ReportSilence is [ReportAfter] for a call that may take any time while it makes progress, such as a pull. d begins
// again whenever the call passes its context to progress.Report.
func ReportSilence(d time.Duration) Deadline {
	return Deadline{mailbox.CallOptions{ReportAfter: d, Silence: true}}
}

// Stream declares a call that runs until its actor cancels it, such as a watch or a server. It is never overdue.
var Stream = Deadline{}

// OnPod reports the call on a pod of this node. An actor that serves many pods needs it.
func (d Deadline) OnPod(uid types.UID) Deadline {
	d.options.About = mailbox.Subject{Pod: uid}
	return d
}
