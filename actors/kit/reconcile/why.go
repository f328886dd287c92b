package reconcile

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Explainer is a Decider that says what an object waits for: that named about, or
// its own. It only reads. Nil is no opinion.
type Explainer interface {
	Decider
	Explain(about api.Key, now time.Time) *messages.Reason
}

// Why implements [why.Teller]: what the decider says, and what holds up whatever it
// decides.
func (r *reconciler) Why(about api.Key) *messages.Reason {
	var told *messages.Reason
	if e, ok := r.decider.(Explainer); ok {
		told = e.Explain(about, r.work.Now())
	}
	held := r.held()
	switch {
	case held == nil || told != nil && told.State == messages.ReasonState_REASON_STATE_DONE:
		return told
	case told == nil:
		return held
	case why.Open(told):
		return why.For(held, told)
	}
	return why.For(told, why.Of("its actor", held))
}

// held is why nothing comes of what is decided; nil: it does.
func (r *reconciler) held() *messages.Reason {
	if since := r.writer.Waits(); !since.IsZero() {
		return why.Since(why.Waiting("is waiting for the leader to commit its update"), since, time.Time{})
	}
	// Whoever wrote first makes it look again: that is no refusal.
	if r.failing.IsZero() || r.refusal == nil || apierrors.IsConflict(r.refusal) {
		return nil
	}
	return why.Since(why.Stuck("cannot make progress because its update was rejected: %v", r.refusal), r.failing, r.due)
}

// Leaving says what an object that is being deleted still waits for: its
// finalizers, and with foreground deletion what it owns. Nil: it is not being
// deleted, or nothing but its actor stands before its end.
func Leaving(hub *journal.State, o api.Object) *messages.Reason {
	at := o.GetDeletionTimestamp()
	if at == nil || len(o.GetFinalizers()) == 0 {
		return nil
	}
	var others []string
	var owned []*messages.Reason
	more := 0
	for _, f := range o.GetFinalizers() {
		switch f {
		case metav1.FinalizerDeleteDependents:
			owned, more = dependents(hub, o)
		case metav1.FinalizerOrphanDependents:
		default:
			others = append(others, f)
		}
	}
	began := at.Time
	if g := o.GetDeletionGracePeriodSeconds(); g != nil {
		began = began.Add(-time.Duration(*g) * time.Second)
	}
	var r *messages.Reason
	switch {
	case len(others) > 0:
		r = why.Stuck("is blocked from deletion by %s %s, which the responsible controller must remove", noun("finalizer", len(others)), strings.Join(others, ", "))
	case len(owned) > 0:
		r = why.Waiting("is waiting for its dependents to be deleted: %s left", why.Count(len(owned)+more, "object"))
	default:
		r = why.Waiting("is being deleted")
	}
	return why.For(why.Since(r, began, time.Time{}), owned...)
}

func noun(one string, n int) string {
	if n == 1 {
		return one
	}
	return one + "s"
}

// Named is how many of what something waits for are named and asked; of the others
// it is told how many there are.
const Named = 5

// dependents are those that hold up the foreground deletion of an object.
func dependents(hub *journal.State, o api.Object) (some []*messages.Reason, more int) {
	for _, k := range hub.Kinds() {
		for _, record := range hub.Index(api.OwnedBy(o.GetUID()), k.GroupResource().String()) {
			blocks := slices.ContainsFunc(Object(record).GetOwnerReferences(), func(r metav1.OwnerReference) bool {
				return r.UID == o.GetUID() && r.BlockOwnerDeletion != nil && *r.BlockOwnerDeletion
			})
			switch {
			case !blocks:
			case len(some) == Named:
				more++
			default:
				some = append(some, why.Object(record.Key))
			}
		}
	}
	return some, more
}

// Unready sums up pods: how many are ready, since when it is as it is, and those of
// the others that are to be asked.
func Unready(pods []*corev1.Pod) (ready int, since time.Time, others []*messages.Reason) {
	for _, p := range pods {
		at, c := p.CreationTimestamp.Time, readiness(p)
		if c != nil {
			at = c.LastTransitionTime.Time
		}
		if at.After(since) {
			since = at
		}
		if c != nil && c.Status == corev1.ConditionTrue && p.DeletionTimestamp == nil {
			ready++
		} else if len(others) < Named {
			others = append(others, why.Object(api.KeyOf(p)))
		}
	}
	return ready, since, others
}

func readiness(p *corev1.Pod) *corev1.PodCondition {
	for i := range p.Status.Conditions {
		if c := &p.Status.Conditions[i]; c.Type == corev1.PodReady {
			return c
		}
	}
	return nil
}

// OfPods is "all 3 pods are ready" or "1 of 3 pods is not ready".
func OfPods(ready, all int) string {
	switch {
	case all == 1 && ready == 1:
		return "its pod is ready"
	case all == 1:
		return "its pod is not ready"
	case ready == all:
		return fmt.Sprintf("all %d pods are ready", all)
	}
	return fmt.Sprintf("%d of %d pods %s not ready", all-ready, all, why.Are(all-ready))
}
