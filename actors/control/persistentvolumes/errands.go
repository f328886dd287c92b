package persistentvolumes

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/messages"
)

// Disks calls f with a client for a node's Disks service.
type Disks func(node string, f func(messages.DisksClient) error) error

// call makes one RPC to a node's Disks service.
func call[Q, A any](ctx context.Context, d Disks, node string, method func(messages.DisksClient, context.Context, Q, ...grpc.CallOption) (A, error), q Q) (a A, err error) {
	if err := d(node, func(c messages.DisksClient) error { a, err = method(c, ctx, q); return err }); err != nil {
		return a, nodeError{node, status.Convert(err)}
	}
	return a, nil
}

// nodeError is a node's RPC error, formatted without gRPC's prefix.
type nodeError struct {
	node   string
	status *status.Status
}

// Error implements error.
func (r nodeError) Error() string { return fmt.Sprintf("node %s: %s", r.node, r.status.Message()) }

// GRPCStatus returns the original status, so that [status.Code] works.
func (r nodeError) GRPCStatus() *status.Status { return r.status }

// taskKind is the type of a task. Its value completes "is ..." and "cannot be ..." in messages.
type taskKind string

const (
	provisioning taskKind = "provisioned"
	growing      taskKind = "expanded"
	trimming     taskKind = "trimmed"
	removing     taskKind = "removed"
	copying      taskKind = "copied"
	backingUp    taskKind = "backed up"
	searching    taskKind = "found"
	fencing      taskKind = "fenced"
	verifying    taskKind = "verified"
	requesting   taskKind = "processed"
)

// failureReasons holds the Event reason for each kind of failed task.
var failureReasons = map[taskKind]string{
	provisioning: "ProvisioningFailed", growing: "VolumeResizeFailed", trimming: "TrimFailed", removing: "VolumeFailedDelete", copying: "CopyFailed", backingUp: backupFailed,
}

// task is a background operation on nodes, with its outcome.
type task struct {
	key      string
	do       func(context.Context) (any, error)
	wanted   bool // requested in the current reconcile
	began    time.Time
	result   any
	err      error
	failures int
	next     time.Time // time of the next attempt; zero until it is scheduled
	reported bool      // err was reported in an Event
}

const (
	retryMax = 5 * time.Minute
	// maxAttempts is the number of transient errors after which a request fails. They take about 30s.
	maxAttempts = 6
)

// failedPermanently reports whether the task has a non-transient error or has run out of attempts.
func (e *task) failedPermanently() bool {
	transient := []codes.Code{codes.Unavailable, codes.Canceled, codes.Internal} // a stopping agent can cause any of these
	return e.err != nil && (e.failures >= maxAttempts || !slices.Contains(transient, status.Code(e.err)))
}

// tasks holds one actor's tasks, which run one at a time. A restart loses them, so each must be idempotent.
type tasks struct {
	all     map[taskKind]*task
	current *task
	last    taskKind
	now     time.Time
	again   time.Duration
}

// begin starts a reconcile.
func (all *tasks) begin(now time.Time) {
	if all.now, all.again = now, 0; all.all == nil {
		all.all = map[taskKind]*task{}
	}
	for _, e := range all.all {
		e.wanted = false
	}
}

// reached reports whether t has been reached. If not, it schedules a reconcile for t.
func (all *tasks) reached(t time.Time) bool {
	rest := t.Sub(all.now)
	if rest > 0 && (all.again == 0 || rest < all.again) {
		all.again = rest
	}
	return rest <= 0
}

// ensureTask requests a task and returns its result, which is nil until the task succeeds. A different key
// replaces the existing task of that kind.
func ensureTask[T any](all *tasks, c taskKind, key string, do func(context.Context) (*T, error)) (*T, *task) {
	e := all.all[c]
	if e == nil || e.key != key {
		e = &task{key: key}
		all.all[c] = e
	}
	e.wanted, e.do = true, func(ctx context.Context) (any, error) { return do(ctx) }
	result, _ := e.result.(*T)
	return result, e
}

// taskKinds returns the kinds that have a task in round-robin order, ending with the one that ran last.
func (all *tasks) taskKinds() []taskKind {
	names := slices.Sorted(maps.Keys(all.all))
	i := slices.Index(names, all.last) + 1
	return slices.Concat(names[i:], names[:i])
}

// decision ends a reconcile that writes nothing. It drops the tasks that were not requested, and continues the
// running task or starts the next.
func (all *tasks) decision() reconcile.Decision {
	maps.DeleteFunc(all.all, func(_ taskKind, e *task) bool { return !e.wanted })
	if all.all[all.last] != all.current {
		all.current = nil
	}
	for _, c := range all.taskKinds() {
		e := all.all[c]
		if e.err != nil && e.next.IsZero() {
			e.next = all.now.Add(backoff.Delay(e.failures, time.Second, retryMax))
		}
		if all.current == nil && e.result == nil && all.reached(e.next) {
			all.current, all.last, e.began = e, c, all.now
		}
	}
	e := all.current
	if e == nil {
		return reconcile.Decision{Again: all.again}
	}
	return reconcile.Decision{Again: all.again, Task: &reconcile.Task{Name: fmt.Sprint(all.last, e.key, e.began), Do: e.do, Done: func(result any, err error) {
		all.current, e.err, e.next, e.reported = nil, err, time.Time{}, false
		if err == nil {
			e.result = result
		} else {
			e.failures++
		}
	}}}
}
