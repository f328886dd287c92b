package pods

import (
	"errors"
	"net/http"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/netattach"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file writes pod statuses, pod deletions and Events to the control plane in batches, one commit at a time.

// origin identifies the source of a change in flight.
type origin struct {
	uid          types.UID
	reportNumber uint64 // of a status report; otherwise 0
	workerStarts uint64 // entry.workerStarts at the time of that report
	event        *event
}

// reported queues a pod's status for writing.
func (w *workers) reported(ctx actor.Context, r pod.Report) {
	e := w.entries[r.UID]
	if e == nil || e.phase < initialized {
		return // unknown pod, or the worker has restarted since
	}
	e.status = r.Status
	e.reportNumber = r.Number
	e.networks = r.Networks
	e.lastReport = r.Status
	w.write(ctx, r.UID)
}

// write queues a pod's pending changes, and commits them as soon as possible.
func (w *workers) write(ctx actor.Context, uid types.UID) {
	w.markDirty(uid)
	w.flush(ctx)
}

func (s *state) markDirty(uid types.UID) {
	if e := s.entries[uid]; !e.dirty {
		e.dirty = true
		s.dirty = append(s.dirty, uid)
	}
}

// linger is how long an Event waits to share a commit with a status, which would otherwise queue behind it.
const linger = 5 * time.Millisecond

// recordEvent queues a Kubernetes Event, with a random suffix for its name.
func (w *workers) recordEvent(ctx actor.Context, n pod.Note) {
	suffix := string(w.work.NewUID())[:4]
	w.events.add(n, suffix)
	step.After(ctx, w.work, "write Events", linger, w.flush)
}

// flush commits the pending writes, unless a commit is in flight.
func (w *workers) flush(ctx actor.Context) {
	if w.writer.Busy() || !w.hasPendingWrites() {
		return
	}
	if changes := w.batch(); len(changes) > 0 {
		w.writer.Commit(ctx, changes...)
	}
}

// batch dequeues the changes for the next commit.
func (s *state) batch() []command.Change {
	var changes []command.Change
	s.inFlight = nil
	add := func(c command.Change, o origin) {
		changes = append(changes, c)
		s.inFlight = append(s.inFlight, o)
	}
	for len(s.dirty) > 0 && len(changes) < batchMax-1 { // a pod can add two changes
		uid := s.dirty[0]
		s.dirty = s.dirty[1:]
		e := s.entries[uid]
		if e == nil {
			continue
		}
		e.dirty = false
		if e.gone {
			continue
		}
		if e.reportNumber > 0 {
			add(command.Change{Op: command.Status, Key: api.KeyOf(e.pod), UID: uid, Object: statusOf(e)}, origin{uid: uid, reportNumber: e.reportNumber, workerStarts: e.workerStarts})
			e.status, e.reportNumber = nil, 0
		}
		if e.cleanedUp && e.needsDelete && e.pod.DeletionTimestamp != nil { // a terminal pod stays until it is deleted
			e.needsDelete = false
			add(command.Change{Op: command.Delete, Key: api.KeyOf(e.pod), UID: uid}, origin{uid: uid})
		}
	}
	for _, v := range s.events.take(batchMax - len(changes)) {
		add(s.events.change(v), origin{event: v})
	}
	return changes
}

func statusOf(e *entry) *corev1.Pod {
	p := &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Namespace: e.pod.Namespace, Name: e.pod.Name, UID: e.pod.UID},
		Status:     *e.status,
	}
	if e.networks != "" {
		p.Annotations = map[string]string{netattach.StatusAnnotation: e.networks}
	}
	return p
}

// commitDone continues with the next commit, and acknowledges the workers' reports.
func (w *workers) commitDone(ctx actor.Context, m *command.Committed) {
	done, results, err, ok := w.writer.Committed(ctx, m)
	if !ok {
		return
	}
	reports, retry := w.committed(done.Changes, results, err)
	if retry {
		w.rejectedCommits++
		step.After(ctx, w.work, "retry writes", backoff.Delay(w.rejectedCommits, commitRetryMin, commitRetryMax), w.flush)
	} else {
		w.rejectedCommits = 0
		w.flush(ctx)
	}
	for _, o := range reports {
		w.children.Send(ctx, o.uid, pod.Written{Number: o.reportNumber})
	}
}

// committed records the result of a commit. It returns the reports to acknowledge, and whether failed changes
// were queued again.
func (s *state) committed(changes []command.Change, results []command.Result, err error) (reports []origin, retry bool) {
	flight := s.inFlight
	s.inFlight = nil
	if err != nil {
		for i, o := range flight {
			s.requeue(changes[i], o)
		}
		return nil, true
	}
	for i, o := range flight {
		err := results[i].Err
		switch {
		case isDiskFull(err):
			s.requeue(changes[i], o)
			retry = true
		case o.event != nil:
			s.eventWritten(o.event, results[i])
		case o.reportNumber > 0:
			// A retry would not help if the pod is gone or the status was rejected.
			if e := s.entries[o.uid]; e != nil && e.listening() && e.workerStarts == o.workerStarts {
				reports = append(reports, o)
			}
		case err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err): // a failed deletion
			s.requeue(changes[i], o)
			retry = true
		}
	}
	return reports, retry
}

// isDiskFull reports whether a change was rejected because a disk is nearly full.
func isDiskFull(err error) bool {
	var s apierrors.APIStatus
	return errors.As(err, &s) && s.Status().Code == http.StatusInsufficientStorage
}

// requeue queues a failed change again.
func (s *state) requeue(c command.Change, o origin) {
	if o.event != nil {
		s.events.markDirty(o.event)
		return
	}
	e := s.entries[o.uid]
	if e == nil {
		return
	}
	switch {
	case c.Op == command.Delete:
		e.needsDelete = true
	case e.reportNumber == 0 && e.workerStarts == o.workerStarts: // otherwise a newer status supersedes it
		e.status = &c.Object.(*corev1.Pod).Status
		e.reportNumber = o.reportNumber
	}
	s.markDirty(o.uid)
}

// eventWritten handles the result for an Event. An expired Event is re-created, and a rejected one is dropped.
func (s *state) eventWritten(v *event, r command.Result) {
	switch {
	case r.Err == nil:
		v.stored = true
		v.meta = metav1.ObjectMeta{UID: r.Object.GetUID(), CreationTimestamp: r.Object.GetCreationTimestamp()}
	case v.stored && apierrors.IsNotFound(r.Err):
		v.stored = false
		v.meta = metav1.ObjectMeta{}
		v.count = 1
		v.first = v.last
		s.events.markDirty(v)
	}
}

// hasPendingWrites reports whether there is something to write.
func (s *state) hasPendingWrites() bool { return len(s.dirty) > 0 || len(s.events.dirty) > 0 }
