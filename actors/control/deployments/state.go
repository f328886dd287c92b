// Package deployments is the Deployment controller. It rolls out a new pod template by scaling
// one ReplicaSet per template
// (https://kubernetes.io/docs/concepts/workloads/controllers/deployment/). Each Deployment has
// one actor, in the control loop of package reconcile. rollout.go computes the next step of a
// rollout.
package deployments

import (
	"cmp"
	"fmt"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubernetes/pkg/controller/deployment/util"

	"github.com/troupe-sh/troupe/actors/control/internal/rolloutwait"
	"github.com/troupe-sh/troupe/actors/control/replicas"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

const (
	component   = "deployment-controller"
	replicaSets = "replicasets.apps"
	deployments = "deployments.apps"
	retryAfter  = time.Second
)

// Also returns the resources that the controller watches besides Deployments.
func Also() []string { return []string{replicaSets, "pods"} }

// Route maps a ReplicaSet change or a pod deletion to the affected Deployments. The Recreate strategy waits
// for pod deletions.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) []api.Key {
		switch {
		case c.Old != nil && c.Old.Key.Resource == "pods", c.New != nil && c.New.Key.Resource == "pods":
			return routePod(hub, c)
		case c.Old != nil && c.Old.Key.Resource == replicaSets, c.New != nil && c.New.Key.Resource == replicaSets:
			return replicas.Concerned(hub, c, deployments, func(o api.Object) *metav1.LabelSelector { return o.(*appsv1.Deployment).Spec.Selector })
		}
		return nil
	}
}

// routePod maps the deletion of a pod, through its ReplicaSet, to its Deployment.
func routePod(hub *journal.Hub, c journal.Changed) []api.Key {
	if c.New != nil {
		return nil
	}
	owner := metav1.GetControllerOfNoCopy(reconcile.Object(c.Old))
	if owner == nil {
		return nil
	}
	key, ok := replicas.OwnerKey(replicaSets, c.Old.Key.Namespace, owner)
	if !ok {
		return nil
	}
	set := reconcile.Lookup(hub)(key)
	if set == nil {
		return nil
	}
	if owner = metav1.GetControllerOfNoCopy(set); owner == nil {
		return nil
	}
	if key, ok = replicas.OwnerKey(deployments, key.Namespace, owner); !ok {
		return nil
	}
	return []api.Key{key}
}

// New returns the Decider factory for the Deployment with the given key.
func New(hub *journal.Hub, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, key: key} }
}

// state is the in-memory state of one Deployment's actor.
type state struct {
	hub            *journal.Hub // this node's replica of the cluster state
	key            api.Key
	events         []event           // events to write with the next commit
	eventsOnCommit map[api.Key]event // events to record once the change to that ReplicaSet is committed
	failure        string            // why the last ReplicaSet creation was rejected
	backOff        bool              // a creation was rejected: wait before retrying

	progress    wallclock.Anchors // keeps a jump of the wall clock from failing a rollout
	waitedAfter time.Time         // see [rollout]
}

type event struct{ kind, reason, message string }

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	hub := s.hub.Snapshot() // counts across objects must be consistent
	record, _ := hub.Get(s.key)
	stored := journal.MustDecode[*appsv1.Deployment](record)
	if stored == nil {
		return reconcile.Decision{}
	}
	var decision reconcile.Decision
	for _, n := range s.events {
		decision.Changes = append(decision.Changes, command.Event(stored, reconcile.Lookup(s.hub), component, "", n.kind, n.reason, n.message, now))
	}
	s.events, s.eventsOnCommit = nil, map[api.Key]event{}
	sets, ownershipChanges := replicas.Claim[*appsv1.ReplicaSet](hub, stored, replicas.Selector(stored.Spec.Selector), replicaSets)
	r := newRollout(stored, sets, now)
	s.progress.Sweep() // forgets the timestamps that are no longer in use
	r.clockAnchors = &s.progress
	if r.current != nil {
		s.failure = ""
	}
	r.failure = s.failure
	r.nameTaken = func(name string) bool {
		_, ok := hub.Get(api.Key{Resource: replicaSets, Namespace: s.key.Namespace, Name: name})
		return ok
	}
	r.hasPods = func(set *appsv1.ReplicaSet) bool { return hasPods(hub, set) }
	r.waitsForOldPods = func() bool { return waitsForOldPods(hub, r) }
	decision.Changes = append(decision.Changes, ownershipChanges...)
	switch {
	case len(ownershipChanges) > 0: // commit adoptions and releases first
		return decision
	case s.backOff:
		s.backOff = false
		decision.Again = retryAfter
		r.computeStatus()
	default:
		r.waitedAfter = s.waitedAfter
		r.advance()
		s.waitedAfter = r.waitedAfter
		decision.Changes = append(decision.Changes, s.changes(r, now)...)
	}
	decision.Changes = append(decision.Changes, s.deploymentChanges(r, stored, record.Seq)...)
	if s.backOff { // set again by s.changes, if the new ReplicaSet is invalid
		decision.Again = retryAfter
	}
	decision.Again = cmp.Or(decision.Again, r.deadline())
	if r.mayWait() {
		decision.Again = min(decision.Again, waitInterval)
	}
	return decision
}

func waitsForOldPods(hub *journal.State, r *rollout) bool {
	pods := rolloutwait.Pods{StopsFirst: r.deployment.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType}
	for _, set := range r.sets {
		for _, pod := range reconcile.NonTerminalPods(hub, api.OwnedBy(set.UID)) {
			if pod.DeletionTimestamp != nil {
				pods.Terminating = append(pods.Terminating, pod)
			} else if set == r.current {
				pods.Updated = append(pods.Updated, pod)
			}
		}
	}
	return pods.Waits(hub, r.now)
}

// hasPods reports whether a ReplicaSet has non-terminal pods, terminating ones included.
func hasPods(hub *journal.State, set *appsv1.ReplicaSet) bool {
	for _, record := range hub.Index(api.OwnedBy(set.UID), "pods") {
		pod := journal.MustDecode[*corev1.Pod](record)
		if !api.Ended(pod.Status.Phase) {
			return true
		}
	}
	return false
}

// changes returns the ReplicaSet writes that r computed.
func (s *state) changes(r *rollout, now time.Time) (changes []command.Change) {
	if r.toCreate != nil {
		prepared, err := strategy.Prepare(r.toCreate)
		if err != nil {
			s.recordCreateFailure(r.toCreate.Name, err)
			return nil
		}
		key := api.KeyOf(prepared)
		changes = append(changes, command.Change{Op: command.Create, Key: key, Object: prepared})
		s.queueScalingEvent(key, 0, *r.toCreate.Spec.Replicas)
	}
	r.forEachChanged(func(was, updated *appsv1.ReplicaSet) {
		changes = append(changes, command.Replace(was, updated))
		s.queueScalingEvent(api.KeyOf(updated), *was.Spec.Replicas, *updated.Spec.Replicas)
	})
	for _, set := range r.toDelete {
		changes = append(changes, command.BeginDelete(set, now))
	}
	return changes
}

// queueScalingEvent prepares the Event to record if the resize of a ReplicaSet is committed.
func (s *state) queueScalingEvent(key api.Key, oldReplicas, newReplicas int32) {
	if oldReplicas == newReplicas {
		return
	}
	direction := "up"
	if newReplicas < oldReplicas {
		direction = "down"
	}
	s.eventsOnCommit[key] = event{corev1.EventTypeNormal, "ScalingReplicaSet", fmt.Sprintf("Scaled %s replica set %s from %d to %d", direction, key.Name, oldReplicas, newReplicas)}
}

// deploymentChanges returns the write to the Deployment itself, if one is needed.
func (s *state) deploymentChanges(r *rollout, stored *appsv1.Deployment, version uint64) []command.Change {
	updated := r.deployment
	updated.Status = r.status
	if api.Same(stored, updated) {
		return nil
	}
	if equality.Semantic.DeepEqual(stored.Annotations, updated.Annotations) {
		return []command.Change{{Op: command.Status, Key: s.key, Object: updated, UID: updated.UID}}
	}
	// The revision annotation has changed, which a status write would not store.
	return []command.Change{{Op: command.Update, Key: s.key, Object: updated, UID: updated.UID, Version: version}}
}

// Answered implements [reconcile.Reviewer].
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	for i, c := range done {
		if c.Key.Resource != replicaSets {
			continue
		}
		failed := err
		if err == nil {
			failed = results[i].Err
		}
		switch n, noted := s.eventsOnCommit[c.Key]; {
		case failed == nil:
			if noted {
				s.events = append(s.events, n)
			}
			if c.Op == command.Create {
				s.failure = ""
			}
		case apierrors.HasStatusCause(failed, corev1.NamespaceTerminatingCause): // the Deployment is about to be deleted too
		case c.Op == command.Create && !apierrors.IsAlreadyExists(failed):
			s.recordCreateFailure(c.Key.Name, failed)
		}
	}
}

// recordCreateFailure records why a ReplicaSet could not be created, and delays the retry.
func (s *state) recordCreateFailure(name string, err error) {
	s.backOff = true
	message := fmt.Sprintf("Failed to create new replica set %q: %v", name, err)
	if s.failure == message {
		return // already reported
	}
	s.failure = message
	s.events = append(s.events, event{corev1.EventTypeWarning, util.FailedRSCreateReason, message})
}
