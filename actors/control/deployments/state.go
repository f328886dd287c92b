// Package deployments is the Deployment controller. It rolls out a new pod template by scaling
// one ReplicaSet per template
// (https://kubernetes.io/docs/concepts/workloads/controllers/deployment/). Each Deployment has
// one actor, in the shell of package reconcile. rollout.go computes the next step of a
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

// Also are the resources beside deployments that matter to them.
func Also() []string { return []string{replicaSets, "pods"} }

// Route tells which deployments a change of a replica set concerns, or a pod's
// end: a deployment that recreates its pods waits for that.
func Route(hub *journal.Hub) func(journal.Changed) []api.Key {
	return func(c journal.Changed) []api.Key {
		switch {
		case c.Old != nil && c.Old.Key.Resource == "pods", c.New != nil && c.New.Key.Resource == "pods":
			return ofPod(hub, c)
		case c.Old != nil && c.Old.Key.Resource == replicaSets, c.New != nil && c.New.Key.Resource == replicaSets:
			return replicas.Concerned(hub, c, deployments, func(o api.Object) *metav1.LabelSelector { return o.(*appsv1.Deployment).Spec.Selector })
		}
		return nil
	}
}

func ofPod(hub *journal.Hub, c journal.Changed) []api.Key {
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

// New returns what decides for the deployment named key.
func New(hub *journal.Hub, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub, key: key} }
}

// state is what one deployment's actor knows beside the hub.
type state struct {
	hub     *journal.Hub
	key     api.Key
	notes   []note           // events to write with the next commit
	said    map[api.Key]note // what is to be noted once the change of that object is written
	failure string           // why the last replica set was refused
	held    bool             // a refusal was answered: wait before trying again

	progress wallclock.Anchors // keeps a step of the clock from failing a rollout
}

type note struct{ kind, reason, message string }

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	hub := s.hub.Snapshot() // one state: counts of several objects must belong together
	record, _ := hub.Get(s.key)
	stored, ok := reconcile.Object(record).(*appsv1.Deployment)
	if !ok {
		return reconcile.Decision{}
	}
	var d reconcile.Decision
	for _, n := range s.notes {
		d.Changes = append(d.Changes, command.Event(stored, reconcile.Lookup(s.hub), component, "", n.kind, n.reason, n.message, now))
	}
	s.notes, s.said = nil, map[api.Key]note{}
	sets, claims := replicas.Claim[*appsv1.ReplicaSet](hub, stored, replicas.Selector(stored.Spec.Selector), replicaSets)
	r := newRollout(stored, sets, now)
	s.progress.Sweep()
	r.anchors = &s.progress
	if r.current != nil {
		s.failure = ""
	}
	r.failure = s.failure
	r.taken = func(name string) bool {
		_, ok := hub.Get(api.Key{Resource: replicaSets, Namespace: s.key.Namespace, Name: name})
		return ok
	}
	r.runs = func(set *appsv1.ReplicaSet) bool { return runs(hub, set) }
	d.Changes = append(d.Changes, claims...)
	switch {
	case len(claims) > 0: // first it must be clear what there is
		return d
	case s.held:
		s.held, d.Again = false, retryAfter
		r.observe()
	default:
		r.advance()
		d.Changes = append(d.Changes, s.changes(r, now)...)
	}
	d.Changes = append(d.Changes, s.own(r, stored, record.Seq)...)
	if s.held {
		d.Again = retryAfter
	}
	d.Again = cmp.Or(d.Again, r.deadline())
	return d
}

// runs tells whether a replica set has pods that have not ended, on their way
// out or not.
func runs(hub *journal.State, set *appsv1.ReplicaSet) bool {
	for _, record := range hub.Index(api.OwnedBy(set.UID), "pods") {
		pod := reconcile.Object(record).(*corev1.Pod)
		if !api.Ended(pod.Status.Phase) {
			return true
		}
	}
	return false
}

// changes are what a rollout does to replica sets.
func (s *state) changes(r *rollout, now time.Time) (changes []command.Change) {
	if r.made != nil {
		prepared, err := strategy.Prepare(r.made)
		if err != nil {
			s.refused(r.made.Name, err)
			return nil
		}
		key := api.KeyOf(prepared)
		changes = append(changes, command.Change{Op: command.Create, Key: key, Object: prepared})
		s.scaled(key, 0, *r.made.Spec.Replicas)
	}
	r.changed(func(was, is *appsv1.ReplicaSet) {
		changes = append(changes, command.Replace(was, is))
		s.scaled(api.KeyOf(is), *was.Spec.Replicas, *is.Spec.Replicas)
	})
	for _, set := range r.surplus {
		changes = append(changes, command.BeginDelete(set, now))
	}
	return changes
}

func (s *state) scaled(key api.Key, was, is int32) {
	if was == is {
		return
	}
	way := "up"
	if is < was {
		way = "down"
	}
	s.said[key] = note{corev1.EventTypeNormal, "ScalingReplicaSet", fmt.Sprintf("Scaled %s replica set %s from %d to %d", way, key.Name, was, is)}
}

// own is what must be written of the deployment itself.
func (s *state) own(r *rollout, stored *appsv1.Deployment, version uint64) []command.Change {
	is := r.deployment
	is.Status = r.status
	if api.Same(stored, is) {
		return nil
	}
	if equality.Semantic.DeepEqual(stored.Annotations, is.Annotations) {
		return []command.Change{{Op: command.Status, Key: s.key, Object: is, UID: is.UID}}
	}
	return []command.Change{{Op: command.Update, Key: s.key, Object: is, UID: is.UID, Version: version}}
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
		switch n, noted := s.said[c.Key]; {
		case failed == nil:
			if noted {
				s.notes = append(s.notes, n)
			}
			if c.Op == command.Create {
				s.failure = ""
			}
		case apierrors.HasStatusCause(failed, corev1.NamespaceTerminatingCause): // the deployment goes next
		case c.Op == command.Create && !apierrors.IsAlreadyExists(failed):
			s.refused(c.Key.Name, failed)
		}
	}
}

// refused notes why a replica set cannot be made.
func (s *state) refused(name string, err error) {
	s.held = true
	message := fmt.Sprintf("Failed to create new replica set %q: %v", name, err)
	if s.failure == message {
		return // known; tried again in vain
	}
	s.failure = message
	s.notes = append(s.notes, note{corev1.EventTypeWarning, util.FailedRSCreateReason, message})
}
