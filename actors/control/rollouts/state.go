package rollouts

import (
	"fmt"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rollouts"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

const component = "rollout-controller"

// state decides for one workload. Everything that must survive a change of leader is in its record.
type state struct {
	hub  *journal.Hub
	logs Logs
	key  api.Key

	progress progress
	output   *output
	change   *configChange
	digests  map[api.Key]sourceDigest
}

func newState(hub *journal.Hub, logs Logs, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, logs: logs, key: key} }
}

// step collects the outcome of one decision.
type step struct {
	*workload
	hub    *journal.State
	record *record // modified in place
	now    time.Time

	events []command.Change // written with the record
	writes []command.Change // written only once the record is stored
	task   *reconcile.Task
	again  time.Duration
}

// wakeAt schedules another decision at t, and reports whether t is still ahead.
func (s *step) wakeAt(t time.Time) bool {
	rest := t.Sub(s.now)
	if rest > 0 && (s.again == 0 || rest < s.again) {
		s.again = rest
	}
	return rest > 0
}

func (s *step) event(kind, reason, message string) {
	s.events = append(s.events, command.Event(s.Object, reconcile.Lookup(s.hub), component, "", kind, reason, message, s.now))
}

// Decide implements [reconcile.Decider]. The changes of a commit are not atomic, so it never
// writes the record and the workload together, and each write can be repeated.
func (s *state) Decide(now time.Time) reconcile.Decision {
	hub := s.hub.Snapshot()
	stored, _ := hub.Get(s.key)
	secret, _ := hub.Get(recordKey(s.key))
	o, r := reconcile.Object(stored), recordIn(secret)
	hasRollback := r != nil && r.Last != nil
	if o != nil && !hasRollback && o.GetAnnotations()[rollouts.RolledBackAnnotation] != "" {
		cleared := o.DeepCopyObject().(api.Object)
		delete(cleared.GetAnnotations(), rollouts.RolledBackAnnotation)
		return reconcile.Decision{Changes: []command.Change{command.Replace(o, cleared)}}
	}
	workloadGone := r != nil && (o == nil || o.GetUID() != r.UID)
	switch {
	case r == nil && !optedIn(stored):
		return reconcile.Decision{}
	case workloadGone, r != nil && !optedIn(stored) && !hasRollback:
		*s = state{hub: s.hub, logs: s.logs, key: s.key}
		return reconcile.Decision{Changes: []command.Change{{Op: command.Delete, Key: secret.Key, Version: secret.Seq}}}
	case o.GetDeletionTimestamp() != nil:
		return reconcile.Decision{}
	case r == nil:
		r = &record{Workload: s.key, UID: o.GetUID()}
	}
	next := &step{workload: newWorkload(hub, o), hub: hub, record: r, now: now}
	if rollouts.Enabled(o, rollouts.RollbackAnnotation) {
		s.guardRollout(next)
	} else {
		r.rollbackState = rollbackState{}
	}
	if len(next.writes) == 0 {
		s.watchConfig(next)
	}
	if save := r.save(secret); len(save) > 0 {
		return reconcile.Decision{Changes: append(save, next.events...)}
	}
	return reconcile.Decision{Changes: next.writes, Task: next.task, Again: next.again}
}

// Explain implements [reconcile.Explainer].
func (s *state) Explain(api.Key, time.Time) *messages.Reason {
	secret, _ := s.hub.Get(recordKey(s.key))
	r := recordIn(secret)
	if r == nil || r.Last == nil {
		return why.Waiting("ChangePending", "has a new pod template since its last rollback")
	}
	text := fmt.Sprintf("was rolled back because %s; apply a corrected pod template, or remove the annotation %s to keep the restored one", r.Last.Cause+r.Last.Images, rollouts.RolledBackAnnotation)
	return why.Since(why.Warn(why.Stuck(why.RolledBack, "%s%s", text, phrase.LastOutput(r.Last.Output))), r.Last.Time, time.Time{})
}
