package deployments

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubernetes/pkg/controller/deployment/util"

	"github.com/troupe-sh/troupe/actors/control/replicas"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/rolledback"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer].
func (s *state) Explain(_ api.Key, now time.Time) *messages.Reason {
	hub := s.hub.Snapshot()
	d := journal.MustLookup[*appsv1.Deployment](hub, s.key)
	if d == nil {
		return nil
	}
	if r := reconcile.Leaving(hub, d); r != nil { // the Deployment is being deleted
		return r
	}
	sets, _ := replicas.Claim[*appsv1.ReplicaSet](hub, d, replicas.Selector(d.Spec.Selector), replicaSets) // adoptions and releases are left to Decide
	r := newRollout(d, sets, now)
	if s.failure != "" && r.current == nil {
		return why.Stuck(catalog.FailedCreate, "cannot roll out: %s", s.failure)
	}
	if d.Spec.Paused && r.current == nil {
		return why.Stuck(catalog.RolloutPaused, `is paused with a pending change: run "troupe rollout resume deployment %s" to continue`, d.Name)
	}
	return rolledback.Explain(d, s.explainRollout(hub, d, r)) // adds an automatic rollback, if there was one
}

// explainRollout reports the rollout's progress and the ReplicaSets that it waits for.
func (s *state) explainRollout(hub *journal.State, d *appsv1.Deployment, r *rollout) *messages.Reason {
	wanted := int(*d.Spec.Replicas)
	var pods []*corev1.Pod // with the current template
	if r.current != nil {
		pods = podsOf(hub, r.current)
	}
	ready, since, _ := reconcile.Unready(pods)
	oldPods := 0
	var causes []*messages.Reason
	for _, set := range r.old {
		if n := len(podsOf(hub, set)); n > 0 {
			oldPods += n
			causes = append(causes, why.Object(api.KeyOf(set)))
		}
	}
	allAvailable := r.current != nil && r.current.Status.AvailableReplicas == int32(wanted)
	complete := len(pods) == wanted && ready == wanted && allAvailable
	scaledToZero := len(pods) == 0 && wanted <= 0
	if !complete && r.current != nil && !scaledToZero {
		// The old pods remain only because the new ones are not available yet.
		causes = []*messages.Reason{why.Object(api.KeyOf(r.current))}
	}
	switch {
	case complete && oldPods == 0 && wanted == 0:
		return why.Done("is scaled to zero")
	case complete && oldPods == 0:
		return why.Since(why.Done("is complete: %s", reconcile.OfPods(ready, wanted)), since, time.Time{})
	case oldPods == 0 && len(pods) == wanted:
		return s.withProgress(d, why.For(why.Waiting(catalog.PodsNotReady, "is not complete: %s", reconcile.OfPods(ready, wanted)), causes...))
	case oldPods == 0:
		return s.withProgress(d, why.For(why.Waiting(catalog.Scaling, "is scaling to %s: %d %s ready", why.Count(wanted, "pod"), ready, why.Are(ready)), causes...))
	}
	return s.withProgress(d, why.For(why.Waiting(catalog.RollingOut, "is rolling out: %d of %s with the new template %s ready, and %d with an old template %s still present",
		ready, why.Count(wanted, "pod"), why.Are(ready), oldPods, why.Are(oldPods)), causes...))
}

// withProgress adds the time of the last progress to r, and marks r stuck if the progress deadline was
// exceeded.
func (s *state) withProgress(d *appsv1.Deployment, r *messages.Reason) *messages.Reason {
	if c := util.GetDeploymentCondition(d.Status, appsv1.DeploymentProgressing); c != nil && c.Reason == util.TimedOutReason {
		why.SetState(r, messages.ReasonState_REASON_STATE_STUCK, catalog.ProgressDeadlineExceeded)
	}
	if c := util.GetDeploymentCondition(d.Status, appsv1.DeploymentProgressing); c != nil {
		r.Since = why.Time(c.LastUpdateTime.Time)
	}
	return r
}

// podsOf returns the non-terminal pods of a ReplicaSet, without the surge pods of rebalancing.
func podsOf(hub *journal.State, set *appsv1.ReplicaSet) []*corev1.Pod {
	return replicas.WithoutSurge(reconcile.NonTerminalPods(hub, api.OwnedBy(set.UID)))
}
