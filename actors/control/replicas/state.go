// Package replicas is the logic that ReplicationControllers and ReplicaSets share to maintain
// the desired number of pods. It adopts matching pods that have no owner, releases pods that
// no longer match, creates missing pods and deletes surplus pods, the least useful first
// (https://kubernetes.io/docs/concepts/workloads/controllers/replicaset/).
package replicas

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

const (
	batchPods  = 500     // pods created or deleted per commit
	batchBytes = 4 << 20 // their total size: the registry rejects a commit that exceeds one journal entry
	retryAfter = time.Second
)

// Kind adapts a resource that maintains replicas to the ReplicaSet type.
type Kind struct {
	Resource  string // as in [api.Key]
	Component string // the source of its Events
	// View returns an object as a read-only ReplicaSet, or nil if it is of another kind.
	View func(api.Object) *appsv1.ReplicaSet
	// Tell returns a copy of the object with the given status.
	Tell func(api.Object, appsv1.ReplicaSetStatus) api.Object
}

// New returns the Decider factory for the object with the given key.
func New(kind Kind, hub *journal.Hub, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{kind: kind, hub: hub, key: key} }
}

// Route maps a pod change to the affected objects of kind.
func Route(kind Kind, hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) []api.Key {
		return Concerned(hub, c, kind.Resource, func(o api.Object) *metav1.LabelSelector { return kind.View(o).Spec.Selector })
	}
}

// state is the in-memory state of one object's actor.
type state struct {
	kind       Kind
	hub        *journal.Hub // this node's replica of the cluster state
	key        api.Key
	failure    *appsv1.ReplicaSetCondition // the last rejected create or delete
	events     []event                     // events to write with the next commit
	reportedAt time.Time                   // when events was last flushed
	created    series                      // the Events about created pods
	deleted    series                      // the Events about deleted pods
	backOff    bool                        // a change was rejected: wait before retrying

	readySince wallclock.Anchors // for minReadySeconds
}

type event struct{ kind, reason, message string }

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	// Read the object and its pods from one snapshot. A later one may lack pods that were deleted because the
	// workload was put to sleep (frozen) in between, and they must not be re-created.
	hub := s.hub.Snapshot()
	object := reconcile.Lookup(hub)(s.key)
	rs := s.kind.View(object)
	if rs == nil {
		return reconcile.Decision{}
	}
	var decision reconcile.Decision
	if s.failure != nil && len(s.events) == 0 && now.Sub(s.reportedAt) >= reconcile.Reminder {
		s.events = []event{{corev1.EventTypeWarning, s.failure.Reason, s.failure.Message}}
	}
	for _, n := range s.events {
		s.reportedAt = now
		decision.Changes = append(decision.Changes, command.Event(object, reconcile.Lookup(s.hub), s.kind.Component, "", n.kind, n.reason, n.message, now))
	}
	s.events = nil
	decision.Changes = append(decision.Changes, s.created.events(s, object, "SuccessfulCreate", now)...)
	decision.Changes = append(decision.Changes, s.deleted.events(s, object, "SuccessfulDelete", now)...)
	if sleep.Frozen(object) {
		return decision
	}
	controlled, ownershipChanges := Claim[*corev1.Pod](hub, object, Selector(rs.Spec.Selector), "pods")
	controlled = WithoutSurge(controlled) // the rebalancer's extra pods do not count as replicas
	decision.Changes = append(decision.Changes, ownershipChanges...)
	if len(ownershipChanges) == 0 && rs.DeletionTimestamp == nil && !s.backOff {
		decision.Changes = append(decision.Changes, s.scale(object, rs, controlled, now)...)
	}
	if s.backOff {
		s.backOff = false
		decision.Again = retryAfter
	}
	status, nextAvailable := s.status(rs, controlled, now)
	if updated := s.kind.Tell(object, status); !api.Same(updated, object) {
		decision.Changes = append(decision.Changes, command.Change{Op: command.Status, Key: s.key, Object: updated, UID: rs.UID})
	}
	decision.Again = cmp.Or(decision.Again, nextAvailable)
	// rejectionBackoff delays the replacement of pods that their nodes rejected, because the new pods may land on the
	// same nodes. It is separate from s.backOff, which follows a rejected write.
	if left := rejectionBackoff(controlled, now); left > 0 && (decision.Again == 0 || left < decision.Again) {
		decision.Again = left
	}
	return decision
}

// Answered implements [reconcile.Reviewer].
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if c.Key.Resource != "pods" {
			continue
		}
		failed := err
		if err == nil {
			failed = results[i].Err
		}
		name := c.Key.Name
		if failed == nil && results[i].Object != nil {
			name = results[i].Object.GetName()
		}
		switch {
		case c.Op == command.Create && failed == nil:
			s.failure = nil
			s.created.pending = append(s.created.pending, "Created pod: "+name)
		case c.Op == command.Create:
			s.recordFailure("FailedCreate", "Error creating: "+failed.Error())
		case deletes(c) && failed == nil:
			s.failure = nil
			s.deleted.pending = append(s.deleted.pending, "Deleted pod: "+name)
		case deletes(c) && !apierrors.IsConflict(failed) && !apierrors.IsNotFound(failed):
			s.recordFailure("FailedDelete", "Error deleting: "+failed.Error())
		}
	}
}

func deletes(c command.Change) bool {
	return c.Op == command.Delete || c.Op == command.Update && c.Object.GetDeletionTimestamp() != nil
}

func (s *state) recordFailure(reason, message string) {
	s.backOff = true
	if s.failure != nil && s.failure.Message == message {
		return // already reported
	}
	s.events = append(s.events, event{corev1.EventTypeWarning, reason, message})
	s.failure = &appsv1.ReplicaSetCondition{
		Type: appsv1.ReplicaSetReplicaFailure, Status: corev1.ConditionTrue, Reason: reason, Message: message,
	}
}

// scale creates missing pods or deletes surplus pods.
func (s *state) scale(object api.Object, rs *appsv1.ReplicaSet, controlled []*corev1.Pod, now time.Time) (changes []command.Change) {
	active := active(controlled)
	wanted := int(*rs.Spec.Replicas)
	if len(active) == wanted {
		s.failure = nil // the rejected change is no longer needed
	}
	// An at-most-once pod must never run beside its replacement, so it is not missing until it has stopped.
	missing := wanted - len(active) - terminatingAtMostOnce(controlled)
	if missing > 0 && (rejectionBackoff(controlled, now) > 0 || reconcile.Closing(s.hub, rs.Namespace)) {
		return nil // backing off, or the namespace is terminating
	}
	if missing > 0 {
		changes = s.create(object, rs, min(missing, batchPods))
	}
	if surplus := len(active) - wanted; surplus > 0 {
		size := 0
		toDelete := sortForDeletion(active, s.related(rs, active))[:min(surplus, batchPods)]
		for i, pod := range toDelete {
			size += pod.Size()
			if i > 0 && size > batchBytes {
				break
			}
			changes = append(changes, command.BeginDelete(pod, now))
		}
	}
	return changes
}

// create requests up to n pods, which share one object. The reconcile loop runs them
// through admission.
func (s *state) create(object api.Object, rs *appsv1.ReplicaSet, n int) []command.Change {
	pod := strategy.PodFromTemplate(rs.Namespace, &rs.Spec.Template, controllerRef(object))
	n = min(n, max(batchBytes/pod.Size(), 1))
	return slices.Repeat([]command.Change{{Op: command.Create, Key: api.KeyOf(pod), Object: pod}}, n)
}

// related returns the pods that a scale-down keeps spread across nodes: those of all ReplicaSets with the same
// controller, or own if rs has no controller.
func (s *state) related(rs *appsv1.ReplicaSet, own []*corev1.Pod) (pods []*corev1.Pod) {
	owner := metav1.GetControllerOfNoCopy(rs)
	if owner == nil {
		return own
	}
	hub := s.hub.Snapshot()
	for _, sibling := range hub.Index(api.OwnedBy(owner.UID), s.kind.Resource) {
		uid := reconcile.Object(sibling).GetUID()
		pods = append(pods, journal.MustIndex[*corev1.Pod](hub, api.OwnedBy(uid))...)
	}
	return active(pods)
}

// status returns the desired status and the time until the next pod becomes available, or 0.
func (s *state) status(rs *appsv1.ReplicaSet, controlled []*corev1.Pod, now time.Time) (appsv1.ReplicaSetStatus, time.Duration) {
	var nextAvailable time.Duration
	s.readySince.Sweep() // forgets the timestamps that are no longer in use
	status := appsv1.ReplicaSetStatus{ObservedGeneration: rs.Generation, TerminatingReplicas: new(int32)}
	template := labels.SelectorFromSet(rs.Spec.Template.Labels)
	minReady := time.Duration(rs.Spec.MinReadySeconds) * time.Second
	for _, pod := range controlled {
		if api.Ended(pod.Status.Phase) {
			continue
		}
		if pod.DeletionTimestamp != nil {
			*status.TerminatingReplicas++
			continue
		}
		status.Replicas++
		if template.Matches(labels.Set(pod.Labels)) {
			status.FullyLabeledReplicas++
		}
		c := readyCondition(pod)
		if c == nil {
			continue
		}
		status.ReadyReplicas++
		if minReady == 0 {
			status.AvailableReplicas++
		} else if rest := minReady - s.readySince.Age(c.LastTransitionTime.Time, now); rest <= 0 {
			status.AvailableReplicas++
		} else if nextAvailable == 0 || rest < nextAvailable {
			nextAvailable = rest
		}
	}
	for _, c := range rs.Status.Conditions {
		if c.Type != appsv1.ReplicaSetReplicaFailure {
			status.Conditions = append(status.Conditions, c)
		} else if s.failure != nil && c.Reason == s.failure.Reason {
			s.failure.LastTransitionTime = c.LastTransitionTime
		}
	}
	if s.failure != nil {
		if s.failure.LastTransitionTime.IsZero() {
			s.failure.LastTransitionTime = metav1.NewTime(now.Truncate(time.Second))
		}
		status.Conditions = append(status.Conditions, *s.failure)
	}
	return status, nextAvailable
}
