package reasons

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/rolledback"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// This file implements "troupe why" without an object. A full explanation queries actors and nodes, so cheap tests
// on the stored state first select the "suspects" that are worth explaining.

const (
	maxListed             = 50  // objects that are explained
	maxListedServices     = 200 // Services that seem healthy and are checked all the same
	maxConcurrentExplains = 8
)

// ListReasons implements [messages.WhyServer].
func (s *Server) ListReasons(ctx context.Context, m *messages.ListReasons) (*messages.ReasonList, error) {
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	q := s.newInquiry(ctx)
	defer q.close()
	end, err := q.viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	defer end()
	q.forList = true
	if err := q.authorizeList(m.Namespace); err != nil {
		return nil, err
	}
	keys, otherServices := q.suspects(ctx, m.Namespace)
	if ctx.Err() != nil {
		return nil, status.Error(codes.DeadlineExceeded, "the objects could not be examined in time: select one namespace or object")
	}
	limit := maxListed
	if slices.Contains(keys, problem.Cluster) { // the cluster is always checked, so it does not count against the limit
		limit++
	}
	list := &messages.ReasonList{More: int64(max(len(keys)-limit, 0)), Unchecked: int64(max(len(otherServices)-maxListedServices, 0))}
	// keys gets three sections: the suspects, the Services that seem healthy, and the candidates for hints, which
	// are signs of a mistake in a working app.
	suspectsEnd := min(len(keys), limit)
	keys = append(fairShare(keys, limit), fairShare(otherServices, maxListedServices)...)
	servicesEnd := len(keys)
	q.withHints = m.Namespace != ""
	if q.withHints && list.More == 0 {
		keys = append(keys, q.hintCandidates(m.Namespace, keys)...)
	}
	all, err := q.explainAll(ctx, keys)
	if err != nil {
		return nil, err
	}
	// Only the suspects count as problems, so that a list agrees with the notifications.
	hinted := slices.DeleteFunc(all[servicesEnd:], needsAttention)
	others := slices.Concat(all[suspectsEnd:servicesEnd], hinted)
	all = all[:suspectsEnd]
	for _, r := range others {
		if r.State == stateUnknown {
			list.Unchecked++
		} else {
			all = append(all, r)
		}
	}
	reportedElsewhere := map[api.Key]bool{} // objects that another entry covers, and that get none of their own
	for _, r := range all {
		if r.Resource != services && r.State != stateDone {
			collectCauseKeys(r, reportedElsewhere)
		}
		if r.Resource == namespaces && r.State != messages.ReasonState_REASON_STATE_DONE {
			reportedElsewhere[api.Key{Namespace: r.Name}] = true // everything in it is being deleted
		}
	}
	for _, r := range all {
		covered := reportedElsewhere[why.KeyOf(r)] || reportedElsewhere[api.Key{Namespace: r.Namespace}]
		if r.State != messages.ReasonState_REASON_STATE_DONE && !covered && !onlyRepeatsPods(r, reportedElsewhere) {
			list.Reasons = append(list.Reasons, r)
		}
	}
	if len(list.Reasons) == 0 && s.deps.Leader() == "" { // the replica may be stale
		return nil, status.Error(codes.FailedPrecondition, `cannot tell whether anything is waiting: there is no leader, and electing one requires a quorum of servers; an administrator can check them with "troupe members"`)
	}
	slices.SortStableFunc(list.Reasons, worstFirst)
	shortenNames(list.Reasons)
	if q.viewer.Unrestricted() {
		list.UnobservedNodes = int64(q.countUnobserved(ctx, q.nodeNames()))
	}
	return list, nil
}

// shortenNames keeps extremely long names from making a list too large to send.
func shortenNames(reasons []*messages.Reason) {
	for _, r := range reasons {
		r.Name, r.Actor = safetext.Identifier(r.Name, safetext.MaxMessage), safetext.Identifier(r.Actor, safetext.MaxMessage)
		shortenNames(r.Causes)
		shortenNames(r.Notes)
	}
}

// authorizeList requires permission to list pods: in the namespace, or in at least one if it is empty.
func (q *inquiry) authorizeList(namespace string) error {
	if namespace == "" {
		return q.viewer.RequireSome("pods")
	}
	return q.viewer.Require(api.Key{Resource: "pods", Namespace: namespace})
}

const (
	services   = "services"
	namespaces = "namespaces"
)

// apiService has the API servers as its endpoints, so it has no pods to check.
var apiService = api.Key{Resource: services, Namespace: metav1.NamespaceDefault, Name: "kubernetes"}

// onlyRepeatsPods reports whether a Service waits only for pods that other entries already report.
func onlyRepeatsPods(r *messages.Reason, reportedElsewhere map[api.Key]bool) bool {
	return r.Resource == services && len(r.Causes) > 0 &&
		!slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool { return !reportedElsewhere[why.KeyOf(c)] })
}

// collectCauseKeys records the objects among the causes of r.
func collectCauseKeys(r *messages.Reason, reportedElsewhere map[api.Key]bool) {
	for _, c := range r.Causes {
		if c.Resource != "" && c.Resource != "nodes" { // a node keeps its own row
			reportedElsewhere[why.KeyOf(c)] = true
		}
		collectCauseKeys(c, reportedElsewhere)
	}
}

// suspects returns the objects that the user can list and whose stored state suggests a problem,
// oldest first. It also returns the other Services, whose stored state cannot show a wrong targetPort.
func (q *inquiry) suspects(ctx context.Context, namespace string) (keys, otherServices []api.Key) {
	hub := q.snapshot
	hasWarningEvent := q.warnedObjects(namespace)
	reportedByNode := q.observedObjects(ctx)
	type suspect struct {
		key   api.Key
		since time.Time
	}
	var all []suspect
	if namespace == "" && q.viewer.Unrestricted() {
		all = append(all, suspect{key: problem.Cluster})
	}
	type podGroup struct {
		owner   types.UID
		concern podConcern
	}
	represented := map[podGroup]bool{}
	var sleeping []api.Key // Services that are scaled to zero, and so have no pods to check
	flaggedByFeature := q.featureSuspects()
	for _, k := range hub.Kinds() {
		resource := k.GroupResource().String()
		outOfScope := !k.Namespaced && namespace != "" && resource != namespaces
		if resource == "events" || outOfScope {
			continue
		}
		in := namespace
		if !k.Namespaced {
			in = ""
		}
		for _, record := range hub.List(resource, in) {
			if resource == namespaces && namespace != "" && record.Key.Name != namespace {
				continue
			}
			visible := q.viewer.CanList(resource, record.Key.Namespace) || resource == namespaces && q.viewer.CanRead(record.Key)
			if !visible {
				continue
			}
			// Skip this version of the object if an earlier check found nothing wrong with it and it has no Warning
			// event.
			knownHealthy := q.knownHealthy != nil && q.knownHealthy(record) && !hasWarningEvent[record.Key]
			if knownHealthy || q.budget.exhausted(record.Key.Namespace) || ctx.Err() != nil {
				continue
			}
			began := time.Now()
			o := reconcile.Object(record)
			failing := reportedByNode[record.Key] || q.statusShowsFailure(o) || !q.clockSkew(record.Key).Empty()
			failing = failing || hasWarningEvent[record.Key] && q.warnsEvenIfHealthy(o)
			if p, ok := o.(*corev1.Pod); ok && failing && reportedByOwner(p) {
				// The owner reports a pod that is not ready. Of its other failing pods, one stands for all that are alike.
				group := podGroup{metav1.GetControllerOfNoCopy(p).UID, q.podConcernOf(p, q.observedFailures(ctx, record.Key))}
				ready, _, _ := reconcile.Unready([]*corev1.Pod{p})
				failing = !represented[group] && (ready > 0 || api.Ended(p.Status.Phase))
				if failing {
					represented[group] = true
				}
			}
			// A failed Job no longer counts once its CronJob has had a successful run.
			stillFailing := failing && !q.isOutdatedFailure(o)
			if stillFailing || seemsToWait(hub, o) || flaggedByFeature(o) {
				since := o.GetCreationTimestamp().Time
				if at := o.GetDeletionTimestamp(); at != nil {
					since = at.Time
				}
				all = append(all, suspect{record.Key, since})
			} else if svc, ok := o.(*corev1.Service); ok && sleepingService(svc) {
				sleeping = append(sleeping, record.Key)
			} else if resource == services && record.Key != apiService {
				otherServices = append(otherServices, record.Key)
			}
			q.budget.charge(record.Key.Namespace, time.Since(began))
		}
	}
	slices.SortStableFunc(all, func(a, b suspect) int { return a.since.Compare(b.since) })
	keys = make([]api.Key, len(all))
	for i, s := range all {
		keys[i] = s.key
	}
	return keys, append(otherServices, sleeping...)
}

// warnsEvenIfHealthy reports whether o has a Warning event that is shown even if nothing else is wrong.
func (q *inquiry) warnsEvenIfHealthy(o api.Object) bool {
	healthy := why.Done("")
	return len(q.warnings(o, healthy)) > 0
}

// statusShowsFailure reports whether the status of o records a failure that o is not waiting on.
func (q *inquiry) statusShowsFailure(o api.Object) bool {
	switch o := o.(type) {
	case *corev1.Node:
		return q.nodeFails(o)
	case *corev1.Pod:
		return q.podConcernOf(o, nil) != noConcern
	case *appsv1.DaemonSet:
		return matchesNoNode(o)
	case *batchv1.CronJob:
		return q.cronJobSuspect(o)
	}
	return failedCondition(o) != nil || len(q.unservedWebhooks(o)) > 0
}

// seemsToWait reports whether an object's stored state suggests that it is waiting for something.
func seemsToWait(hub *journal.State, o api.Object) bool {
	if o.GetDeletionTimestamp() != nil || rolledback.Is(o) {
		return true
	}
	if claim, ok := o.(*corev1.PersistentVolumeClaim); ok { // its owner knows nothing of backups
		return pvcMayHaveProblem(hub, claim)
	}
	if reportedByOwner(o) {
		return false
	}
	switch o := o.(type) {
	case *corev1.Node:
		return o.Spec.Unschedulable || !nodecondition.IsReady(o) ||
			slices.ContainsFunc(o.Status.Conditions, func(c corev1.NodeCondition) bool {
				return c.Type != corev1.NodeReady && c.Status == corev1.ConditionTrue
			})
	case *batchv1.Job:
		return !slices.ContainsFunc(o.Status.Conditions, func(c batchv1.JobCondition) bool {
			return (c.Type == batchv1.JobComplete || c.Type == batchv1.JobSuspended) && c.Status == corev1.ConditionTrue
		})
	case *corev1.Service:
		return len(o.Spec.Selector) > 0 && o.Spec.Type != corev1.ServiceTypeExternalName && !hasReadyEndpoint(hub, o) && !sleepingService(o)
	}
	return lacksReplicas(o)
}

// lacksReplicas reports whether o is a pod that is not ready, or a workload that does not have exactly its desired, available pods.
func lacksReplicas(o api.Object) bool {
	switch o := o.(type) {
	case *corev1.Pod:
		return !api.Ended(o.Status.Phase) && !slices.ContainsFunc(o.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue })
	case *appsv1.Deployment:
		n, s := *o.Spec.Replicas, o.Status
		return s.ObservedGeneration < o.Generation || s.UpdatedReplicas != n || s.Replicas != n || s.AvailableReplicas != n
	case *appsv1.ReplicaSet:
		return o.Status.Replicas != *o.Spec.Replicas || o.Status.AvailableReplicas != *o.Spec.Replicas
	case *corev1.ReplicationController:
		return o.Status.Replicas != *o.Spec.Replicas || o.Status.AvailableReplicas != *o.Spec.Replicas
	case *appsv1.StatefulSet:
		return o.Status.ObservedGeneration < o.Generation || o.Status.AvailableReplicas != *o.Spec.Replicas || o.Status.UpdatedReplicas != *o.Spec.Replicas
	case *appsv1.DaemonSet:
		n, s := o.Status.DesiredNumberScheduled, o.Status
		return s.ObservedGeneration < o.Generation || s.NumberAvailable != n || s.UpdatedNumberScheduled != n
	}
	return false
}

// hasReadyEndpoint reports whether a Service has a ready endpoint.
func hasReadyEndpoint(hub *journal.State, s *corev1.Service) bool {
	record, _ := hub.Get(api.Key{Resource: "endpoints", Namespace: s.Namespace, Name: s.Name})
	//lint:ignore SA1019 Troupe maintains Endpoints for every Service
	e, ok := reconcile.Object(record).(*corev1.Endpoints)
	//lint:ignore SA1019 likewise
	return ok && slices.ContainsFunc(e.Subsets, func(s corev1.EndpointSubset) bool { return len(s.Addresses) > 0 })
}
