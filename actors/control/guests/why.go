package guests

import (
	"cmp"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	capi "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/rolledback"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/messages"
)

// Why implements [why.Teller] for the kinds that guests manage, since Kubernetes' controllers do not explain
// themselves.
func (f *family) Why(about api.Key) *messages.Reason {
	snapshot := f.config.Hub.Snapshot()
	object := reconcile.Lookup(snapshot)(about)
	if object == nil {
		return nil
	}
	if r := reconcile.Leaving(snapshot, object); r != nil { // finalizers or dependents block its deletion
		return r
	}
	switch o := object.(type) {
	case *batchv1.Job:
		return explainJob(snapshot, o)
	case *batchv1.CronJob:
		return explainCronJob(o, f.work.Now())
	case *appsv1.StatefulSet:
		return rolledback.Explain(o, explainWorkload(snapshot, o, int(*o.Spec.Replicas), int(o.Status.UpdatedReplicas), o.Status.ObservedGeneration < o.Generation))
	case *appsv1.DaemonSet:
		return rolledback.Explain(o, explainWorkload(snapshot, o, int(o.Status.DesiredNumberScheduled), int(o.Status.UpdatedNumberScheduled), o.Status.ObservedGeneration < o.Generation))
	case *capi.CertificateSigningRequest:
		return explainCSR(o)
	case *policyv1.PodDisruptionBudget:
		if o.Status.DisruptionsAllowed == 0 && o.Status.ExpectedPods > 0 {
			return why.Waiting(catalog.NoDisruptionsAllowed, "allows no evictions: %d of its pods are healthy, and %d are required", o.Status.CurrentHealthy, o.Status.DesiredHealthy)
		}
		return why.Done("allows the eviction of %s", why.Count(int(o.Status.DisruptionsAllowed), "pod"))
	}
	return nil
}

// explainCSR reports the status of a CertificateSigningRequest.
func explainCSR(o *capi.CertificateSigningRequest) *messages.Reason {
	conditions := map[capi.RequestConditionType]capi.CertificateSigningRequestCondition{}
	for _, c := range o.Status.Conditions {
		conditions[c.Type] = c
	}
	if c, ok := conditions[capi.CertificateDenied]; ok {
		return why.Since(why.Done("was denied: %s", cmp.Or(c.Message, c.Reason)), c.LastTransitionTime.Time, time.Time{})
	}
	if c, ok := conditions[capi.CertificateFailed]; ok {
		return why.Since(why.Stuck(catalog.SigningFailed, "cannot be signed: %s", cmp.Or(c.Message, c.Reason)), c.LastTransitionTime.Time, time.Time{})
	}
	if len(o.Status.Certificate) > 0 {
		return why.Done("is signed")
	}
	if c, ok := conditions[capi.CertificateApproved]; ok {
		return why.Since(why.Waiting(catalog.SigningPending, "is approved and waiting for signer %s", o.Spec.SignerName), c.LastTransitionTime.Time, time.Time{})
	}
	return why.Waiting(catalog.ApprovalPending, "is waiting for approval: run \"troupe certificate approve %s\"", safetext.Argument(o.Name))
}

func explainJob(snapshot *journal.State, o *batchv1.Job) *messages.Reason {
	for _, c := range o.Status.Conditions {
		if c.Status != corev1.ConditionTrue {
			continue
		}
		switch c.Type {
		case batchv1.JobComplete:
			return why.Since(why.Done("has completed"), c.LastTransitionTime.Time, time.Time{})
		case batchv1.JobFailed:
			r := why.Stuck(catalog.JobFailed, "has failed: %s", c.Message)
			if c.Reason == batchv1.JobReasonDeadlineExceeded {
				r = why.As(catalog.DeadlineExceeded, r)
			}
			return why.Since(r, c.LastTransitionTime.Time, time.Time{})
		case batchv1.JobSuspended:
			return why.Since(why.Done("is suspended"), c.LastTransitionTime.Time, time.Time{})
		}
	}
	_, since, unreadyPods := reconcile.Unready(reconcile.NonTerminalPods(snapshot, api.OwnedBy(o.GetUID())))
	r := why.Waiting(catalog.JobRunning, "is running: %s so far", why.Count(int(o.Status.Succeeded), "pod")+" succeeded")
	if n := o.Spec.Completions; n != nil {
		r = why.Waiting(catalog.JobRunning, "is running: %d of %s succeeded", o.Status.Succeeded, why.Count(int(*n), "pod"))
	}
	return why.For(why.Since(r, since, time.Time{}), unreadyPods...)
}

func explainCronJob(o *batchv1.CronJob, now time.Time) *messages.Reason {
	if o.Spec.Suspend != nil && *o.Spec.Suspend {
		return why.Done("is suspended")
	}
	r := why.Done("is waiting for its next scheduled run: %s", o.Spec.Schedule)
	if last := o.Status.LastScheduleTime; last != nil && wallclock.IsFuture(last.Time, now) {
		why.Append(r, "; its last run is ignored, because it is dated %s the leader's clock", wallclock.Describe(last.Sub(now)))
	}
	for _, j := range o.Status.Active {
		r = why.For(r, why.Object(journal.Key[*batchv1.Job](o.Namespace, j.Name)))
	}
	return r
}

// explainWorkload reports the rollout status of a StatefulSet or DaemonSet. unseen means that its controller
// has not observed its latest generation.
func explainWorkload(snapshot *journal.State, o api.Object, wanted, updated int, unseen bool) *messages.Reason {
	pods := reconcile.NonTerminalPods(snapshot, api.OwnedBy(o.GetUID()))
	ready, since, unreadyPods := reconcile.Unready(pods)
	switch {
	case unseen:
		return why.Waiting(catalog.ChangePending, "has a change that its controller has not observed yet")
	case len(pods) != wanted:
		return why.For(why.Since(why.Waiting(catalog.Scaling, "has %s, desired %d", why.Count(len(pods), "pod"), wanted), since, time.Time{}), unreadyPods...)
	case ready < wanted:
		return why.For(why.Since(why.Waiting(catalog.PodsNotReady, "has %s: %s", why.Count(wanted, "pod"), reconcile.OfPods(ready, wanted)), since, time.Time{}), unreadyPods...)
	case updated < wanted:
		return why.Waiting(catalog.RollingOut, "is rolling out: %d of %s have the new template", updated, why.Count(wanted, "pod"))
	case wanted == 0:
		return why.Done("has no pods, and none are desired")
	}
	return why.Since(why.Done("is complete: %s", reconcile.OfPods(ready, wanted)), since, time.Time{})
}
