package persistentvolumes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/messages"
)

// This file runs the slow disk operations of the volume controllers in the background. Each reconcile calls
// beginReconcile, requests the tasks that it still needs with ensureTask, and ends with scheduleTasks. A
// later reconcile finds the result. Failed tasks are retried with backoff.

// Disks calls f with a client for a node's Disks service.
type Disks func(node string, f func(messages.DisksClient) error) error

// callNode makes one RPC to a node's Disks service.
func callNode[Q, A any](ctx context.Context, d Disks, node string, method func(messages.DisksClient, context.Context, Q, ...grpc.CallOption) (A, error), q Q) (a A, err error) {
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
	reserving    taskKind = "reserved"
	trimming     taskKind = "trimmed"
	removing     taskKind = "removed"
	copying      taskKind = "copied"
	backingUp    taskKind = "backed up"
	searching    taskKind = "found"
	measuring    taskKind = "measured"
	fencing      taskKind = "fenced"
	verifying    taskKind = "verified"
	requesting   taskKind = "processed" // a step of a request, such as a move or a restore

	backingUpOnRequest taskKind = "backed up on request"
)

// failureReasons holds the Event reason for each kind of failed task.
var failureReasons = map[taskKind]string{
	provisioning: catalog.ProvisioningFailed, growing: catalog.VolumeResizeFailed, trimming: catalog.TrimFailed, removing: catalog.VolumeFailedDelete, copying: catalog.CopyFailed, backingUp: catalog.BackupFailed,
}

// bySeverity orders the kinds in failureReasons, starting with the failure that puts the data at most risk.
var bySeverity = []taskKind{provisioning, backingUp, copying, growing, removing, trimming}

// transfers are the kinds whose duration grows with the volume. They can be silent for long, while they wait for
// a slot or for the receiver. Keepalives end the call if the node stops responding.
var transfers = []taskKind{copying, backingUp, backingUpOnRequest, requesting}

// isBackup reports whether tasks of this kind run beside the others. A backup can take hours, and must not delay a
// standby copy.
func (k taskKind) isBackup() bool { return k == backingUp || k == backingUpOnRequest }

// task is a background operation on nodes, with its outcome.
type task struct {
	key         string // identifies the inputs; a different key starts a new task
	do          func(context.Context) (any, error)
	wanted      bool // requested in the current reconcile
	began       time.Time
	result      any
	err         error
	failures    int
	nextAttempt time.Time // time of the next attempt; zero until it is scheduled
	reported    bool      // err was reported in an Event
	disruptive  bool      // an attempt pauses pods that nobody has asked to pause
}

const (
	retryMax = 5 * time.Minute
	// maxAttempts is the number of transient errors after which a request fails. They take about 30s.
	maxAttempts = 6
)

// failedPermanently reports whether the task has a non-transient error or has run out of attempts.
func (op *task) failedPermanently() bool {
	return op.err != nil && (op.failures >= maxAttempts || !isTransient(op.err))
}

// isTransient reports whether a stopping agent can have caused err.
func isTransient(err error) bool {
	return slices.Contains([]codes.Code{codes.Unavailable, codes.Canceled, codes.Internal}, status.Code(err))
}

// retryDelay returns the delay after the task's last failure.
func (op *task) retryDelay() time.Duration {
	_, reachedNode := errors.AsType[nodeError](op.err)
	if op.disruptive && reachedNode && !isTransient(op.err) {
		return backoff.Delay(op.failures, time.Hour, 12*time.Hour)
	}
	return backoff.Delay(op.failures, time.Second, retryMax)
}

// lane runs tasks one at a time.
type lane struct {
	current  *task
	lastKind taskKind
}

// tasks holds one actor's tasks. A restart loses them, so each must be idempotent.
type tasks struct {
	taskByKind           map[taskKind]*task
	mainLane, backupLane lane
	exclusiveLanes       bool      // a lane waits for the other
	now                  time.Time // the time of the current reconcile
	requeueAfter         time.Duration
}

// beginReconcile starts a reconcile.
func (ts *tasks) beginReconcile(now time.Time) {
	if ts.now, ts.requeueAfter = now, 0; ts.taskByKind == nil {
		ts.taskByKind = map[taskKind]*task{}
	}
	for _, op := range ts.taskByKind {
		op.wanted = false
	}
}

// reachedOrRequeue reports whether t has been reached. If not, it schedules a reconcile for t.
func (ts *tasks) reachedOrRequeue(t time.Time) bool {
	rest := t.Sub(ts.now)
	if rest > 0 && (ts.requeueAfter == 0 || rest < ts.requeueAfter) {
		ts.requeueAfter = rest
	}
	return rest <= 0
}

// ensureTask requests a task and returns its result, which is nil until the task succeeds. A different key
// replaces the existing task of that kind.
func ensureTask[T any](ts *tasks, kind taskKind, key string, do func(context.Context) (*T, error)) (*T, *task) {
	op := ts.taskByKind[kind]
	if op == nil || op.key != key {
		op = &task{key: key}
		ts.taskByKind[kind] = op
	}
	op.wanted, op.do = true, func(ctx context.Context) (any, error) { return do(ctx) }
	result, _ := op.result.(*T)
	return result, op
}

// taskKinds returns the kinds that have a task in round-robin order, ending with the one that ran last.
func (ts *tasks) taskKinds() []taskKind {
	names := slices.Sorted(maps.Keys(ts.taskByKind))
	i := slices.Index(names, ts.mainLane.lastKind) + 1
	return slices.Concat(names[i:], names[:i])
}

// scheduleTasks ends a reconcile that writes nothing. It drops the tasks that were not requested, and continues each
// lane's running task or starts the next.
func (ts *tasks) scheduleTasks() reconcile.Decision {
	maps.DeleteFunc(ts.taskByKind, func(_ taskKind, op *task) bool { return !op.wanted })
	for _, l := range []*lane{&ts.mainLane, &ts.backupLane} {
		if ts.taskByKind[l.lastKind] != l.current {
			l.current = nil
		}
	}
	for _, kind := range ts.taskKinds() {
		op := ts.taskByKind[kind]
		if op.err != nil && op.nextAttempt.IsZero() {
			op.nextAttempt = ts.now.Add(op.retryDelay())
		}
		own, other := &ts.mainLane, &ts.backupLane
		if kind.isBackup() {
			own, other = other, own
		}
		isBusy := own.current != nil || ts.exclusiveLanes && other.current != nil
		if !isBusy && op.result == nil && ts.reachedOrRequeue(op.nextAttempt) {
			own.current, own.lastKind, op.began = op, kind, ts.now
		}
	}
	return reconcile.Decision{Again: ts.requeueAfter, Task: ts.mainLane.runningTask(), LongTask: ts.backupLane.runningTask()}
}

// runningTask returns nil if the lane is idle.
func (l *lane) runningTask() *reconcile.Task {
	op := l.current
	if op == nil {
		return nil
	}
	done := func(result any, err error) {
		l.current, op.err, op.nextAttempt, op.reported = nil, err, time.Time{}, false
		if err == nil {
			op.result = result
		} else {
			op.failures++
		}
	}
	next := &reconcile.Task{Name: fmt.Sprint(l.lastKind, op.key, op.began), Do: op.do, Done: done}
	if slices.Contains(transfers, l.lastKind) {
		next.ReportAfter = longestTransfer
	}
	return next
}
