package mailbox

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
)

// CallOptions describe a background call. Package step sets them.
type CallOptions struct {
	Name        string        // in the actor's status, in Events and in traces
	About       Subject       // default: the actor's
	CancelAfter time.Duration // 0: never
	ReportAfter time.Duration // when the call is overdue; 0 for a stream
	Silence     bool          // ReportAfter counts from the last call of progress.Report
}

// Subject is the object for which an actor or a call works. At most one field is set, and none for the node itself.
type Subject struct {
	Pod    types.UID // a pod on this node
	Object api.Key
}

// Caller identifies the actor that makes a call.
type Caller struct {
	Path string
	Kind string // the path, with * in place of objects' names
}

// Call is the status of a background call that has not returned. The actor system's event stream receives one
// when a call becomes overdue, and every half hour while it stays so.
type Call struct {
	CallOptions
	Caller  Caller
	Age     time.Duration
	Overdue bool
}

// TimeoutDriver is a [Driver] whose time is not that of package context.
type TimeoutDriver interface {
	WithTimeout(context.Context, time.Duration) (context.Context, context.CancelFunc)
}

// withTimeout limits run's context to d, unless d is 0. driver may be nil.
func withTimeout(driver Driver, d time.Duration, run func(context.Context) any) func(context.Context) any {
	if d == 0 {
		return run
	}
	limit := context.WithTimeout
	if own, ok := driver.(TimeoutDriver); ok {
		limit = own.WithTimeout
	}
	return func(c context.Context) any {
		c, cancel := limit(c, d)
		defer cancel()
		return run(c)
	}
}
