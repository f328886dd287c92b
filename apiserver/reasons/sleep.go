package reasons

import (
	"context"
	"slices"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file explains scale to zero for "troupe why". An idle workload "sleeps" without pods, and nodes hold new
// connections to its Services until it wakes. A marker on each such Service records the phase.

const sleepActor = "control/controllers/sleep"

var sleepResources = []string{"deployments.apps", "replicasets.apps", "statefulsets.apps", services}

// ScaleToZero returns the explainer of sleeping workloads.
func ScaleToZero() Explainer {
	return Explainer{answer: (*walk).withSleep, refineRoot: addHoldProblem, suspects: (*inquiry).sleepSuspects}
}

// withSleep adds the state of scale to zero to the answer of an object's own actor. That actor
// would report the missing pods of a sleeping workload as a problem.
func (w *walk) withSleep(ctx context.Context, about api.Key, own *messages.Reason) *messages.Reason {
	if !slices.Contains(sleepResources, about.Resource) {
		return own
	}
	o := reconcile.Lookup(w.deps.Hub())(about)
	if o == nil {
		return own
	}
	asleep := sleep.Asleep(o)
	if svc, ok := o.(*corev1.Service); ok { // a stuck Service has a problem besides its endpoints
		asleep = sleepingService(svc) && own.State != messages.ReasonState_REASON_STATE_STUCK
	}
	// An awake object gets the addition only if it is healthy and has an idle timeout.
	if !asleep && (sleep.After(o) == 0 || own.State != messages.ReasonState_REASON_STATE_DONE) {
		return own
	}
	q := question{w.deps.Leader(), sleepActor, about}
	answer, err := w.agents.ask(ctx, q)
	if answer == nil || err != nil {
		return own
	}
	answer = reasonFrom(answer, nil, q)
	if asleep {
		return answer
	}
	own.State, own.Code, own.Severity = answer.State, answer.Code, answer.Severity
	why.Append(own, "; it %s", why.TextOf(answer))
	return own
}

// holdProblem returns why a node cannot hold connections, or "".
func holdProblem(o api.Object) string {
	if node, ok := o.(*corev1.Node); ok {
		return sleep.ReportOf(node).Error
	}
	return ""
}

// addHoldProblem continues the reason of a node that cannot hold connections. It applies only to the
// object of an inquiry, because the problem is not a cause for the node's pods.
func addHoldProblem(r *messages.Reason, o api.Object) {
	if problem := holdProblem(o); problem != "" && r.State != stateUnknown {
		addProblem(r, "CannotHoldConnections", "no workload can scale to zero", why.Of("its agent", why.Warn(why.Stuck("CannotHoldConnections", "cannot hold connections: %s", problem))))
	}
}

// sleepSuspects returns a function that reports whether an object seems to be a workload that
// cannot scale to zero, or a node that prevents it. Its status does not show this.
func (q *inquiry) sleepSuspects() func(api.Object) bool {
	brokenNode := sync.OnceValue(func() bool {
		return slices.ContainsFunc(q.list("nodes", ""), func(r *journal.Record) bool { return holdProblem(reconcile.Object(r)) != "" })
	})
	return func(o api.Object) bool {
		var replicas int32
		switch o := o.(type) {
		case *appsv1.Deployment:
			replicas = *o.Spec.Replicas
		case *appsv1.StatefulSet:
			replicas = *o.Spec.Replicas
		default:
			return holdProblem(o) != ""
		}
		if replicas == 0 || sleep.After(o) == 0 || sleep.Asleep(o) {
			return false
		}
		// Any other reason why the workload cannot sleep removes the markers of its Services.
		return brokenNode() || !slices.ContainsFunc(q.snapshot.Selecting(o.GetNamespace(), podLabels(o)), func(r *journal.Record) bool {
			svc := reconcile.Object(r).(*corev1.Service)
			return sleep.Selects(svc, podLabels(o)) && sleep.MarkerOf(svc).Phase != ""
		})
	}
}

func sleepingService(svc *corev1.Service) bool { return sleep.MarkerOf(svc).Phase == sleep.Sleeping }
