package rollouts

import (
	"fmt"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

const component = "rollout-controller"

// state is the in-memory state of the actor that rolls back and restarts one workload. Everything that must
// survive a change of leader is in its record, which is stored in a Secret.
type state struct {
	hub  *journal.Hub // the local replica of the cluster state
	logs Logs
	key  api.Key // of the workload

	progress      progress                 // towards the deadline of a StatefulSet or DaemonSet
	failedOutput  *output                  // nil until the failed container's logs have been fetched
	pendingChange *configChange            // nil unless a ConfigMap or Secret has changed
	digests       map[api.Key]sourceDigest // by ConfigMap or Secret
	blame         blame                    // for the failures of the current template
}

func newState(hub *journal.Hub, logs Logs, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, logs: logs, key: key} }
}

// reconcilePass holds the inputs of one reconcile, and collects its outcome.
type reconcilePass struct {
	*workload
	hub    *journal.State
	record *record // modified in place
	now    time.Time

	events       []command.Change // written with the record
	writes       []command.Change // written only once the record is stored
	task         *reconcile.Task  // background work, such as fetching logs
	requeueAfter time.Duration
}

// requeueIfBefore schedules another decision at t, and reports whether t is still ahead.
func (s *reconcilePass) requeueIfBefore(t time.Time) bool {
	rest := t.Sub(s.now)
	if rest > 0 && (s.requeueAfter == 0 || rest < s.requeueAfter) {
		s.requeueAfter = rest
	}
	return rest > 0
}

func (s *reconcilePass) event(kind, reason, message string) {
	s.events = append(s.events, command.Event(s.Object, reconcile.Lookup(s.hub), component, "", kind, reason, message, s.now))
}

// Decide implements [reconcile.Decider]. The changes of a commit are not atomic, so it never
// writes the record and the workload together, and each write can be repeated.
func (s *state) Decide(now time.Time) reconcile.Decision {
	hub := s.hub.Snapshot()
	stored, _ := hub.Get(s.key)
	secret, _ := hub.Get(recordKey(s.key))
	object := reconcile.Object(stored)
	rec := recordIn(secret)
	// rec.Last is the rollback that is in progress or in effect. It is cleared when, for example, the user applies
	// another template, and the workload's annotation about it must then be removed too.
	hasRollback := rec != nil && rec.Last != nil
	if object != nil && !hasRollback && object.GetAnnotations()[rollouts.RolledBackAnnotation] != "" {
		cleared := object.DeepCopyObject().(api.Object)
		delete(cleared.GetAnnotations(), rollouts.RolledBackAnnotation)
		return reconcile.Decision{Changes: []command.Change{command.Replace(object, cleared)}}
	}
	workloadGone := rec != nil && (object == nil || object.GetUID() != rec.UID)
	switch {
	case rec == nil && !optedIn(stored):
		return reconcile.Decision{}
	// After an opt-out, a record with a rollback is kept for now. This pass clears the rollback below, the next
	// one removes the annotation, and only then is the record deleted.
	case workloadGone, rec != nil && !optedIn(stored) && !hasRollback:
		*s = state{hub: s.hub, logs: s.logs, key: s.key}
		return reconcile.Decision{Changes: []command.Change{{Op: command.Delete, Key: secret.Key, Version: secret.Seq}}}
	case object.GetDeletionTimestamp() != nil:
		return reconcile.Decision{}
	case rec == nil:
		rec = &record{Workload: s.key, UID: object.GetUID()}
	}
	pass := &reconcilePass{workload: newWorkload(hub, object), hub: hub, record: rec, now: now}
	if rollouts.Enabled(object, rollouts.RollbackAnnotation) {
		s.guardRollout(pass)
	} else {
		rec.rollbackState = rollbackState{}
	}
	if len(pass.writes) == 0 {
		s.watchConfig(pass)
	}
	if save := rec.save(hub); len(save) > 0 {
		return reconcile.Decision{Changes: append(save, pass.events...)}
	}
	return reconcile.Decision{Changes: pass.writes, Task: pass.task, Again: pass.requeueAfter}
}

// Explain implements [reconcile.Explainer].
func (s *state) Explain(api.Key, time.Time) *messages.Reason {
	secret, _ := s.hub.Get(recordKey(s.key))
	r := recordIn(secret)
	if r == nil || r.Last == nil {
		return why.Waiting(catalog.ChangePending, "has a new pod template since its last rollback")
	}
	text := fmt.Sprintf("was rolled back because %s; apply a corrected pod template, or remove the annotation %s to keep the restored one", r.Last.Cause+r.Last.Images, rollouts.RolledBackAnnotation)
	reason := why.Stuck(catalog.RolledBack, "%s%s", text, phrase.LastOutput(r.Last.Output))
	return why.Since(reason, r.Last.Time, time.Time{})
}
