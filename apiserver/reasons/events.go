package reasons

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file selects the Warning events that "troupe why" shows as causes.

const maxWarnings = 3 // of one object

// An event outlives its cause. Where an actor or a condition reports the same failure from the
// current state, the event is ignored. Any other warning is shown, so a new one needs no entry here.
var (
	// livePodReasons are the pod events whose cause the pod's actors report while it lasts.
	livePodReasons = []string{
		"BackOff", "ErrImageNeverPull", "Evicted", "Failed", "FailedCreatePodSandBox", "FailedMount", "FailedScheduling",
		"InspectFailed", "NetworkNotReady", "NodeNotReady", "ProbeWarning", "ResizeDeferred", "ResizeError", "ResizeInfeasible", "Unhealthy",
	}
	// liveResources are the resources whose actors or conditions report the cause of every warning but pastReasons.
	liveResources = []string{
		services, "ingresses.networking.k8s.io", api.Claims, api.Volumes, autoscalers,
		"deployments.apps", "replicasets.apps", "replicationcontrollers",
	}
	// pastReasons are one-time events, of which the current state shows nothing.
	pastReasons = []string{"FailedOver", "OwnerRefInvalidNamespace", "RequestFailed"}
)

func eventTime(e *corev1.Event) time.Time {
	if e.Series != nil {
		return e.Series.LastObservedTime.Time
	}
	return cmp.Or(e.LastTimestamp.Time, e.EventTime.Time, e.CreationTimestamp.Time)
}

// events returns the events about o, newest first, if the user can list them. Event recorders name
// an event after its object, so the sorted list can be searched by that prefix.
func (q *inquiry) events(o api.Object) (all []*corev1.Event) {
	namespace := cmp.Or(o.GetNamespace(), metav1.NamespaceDefault)
	if !q.viewer.CanList("events", namespace) {
		return nil
	}
	records, prefix := q.list("events", namespace), o.GetName()+"."
	i, _ := slices.BinarySearchFunc(records, prefix, func(r *journal.Record, name string) int { return strings.Compare(r.Key.Name, name) })
	for ; i < len(records) && strings.HasPrefix(records[i].Key.Name, prefix); i++ {
		e, ok := reconcile.Object(records[i]).(*corev1.Event)
		if !ok {
			continue
		}
		_, isNode := o.(*corev1.Node)
		about := e.InvolvedObject
		sameNode := isNode && about.Kind == "Node" && about.Name == o.GetName()
		if about.UID == o.GetUID() || sameNode {
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b *corev1.Event) int { return eventTime(b).Compare(eventTime(a)) })
	return all
}

// warnings returns the Warning events of o that add something to r, the explanation of o: the newest for each event reason.
func (q *inquiry) warnings(o api.Object, r *messages.Reason) (shown []*corev1.Event) {
	resource, events := api.KeyOf(o).Resource, q.events(o)
	healthy := r.State == stateDone || r.Code == "Notice"
	unexplained := r.State == stateWaiting && len(r.Causes) == 0
	for _, e := range events {
		at := eventTime(e)
		predatesWait := r.Since != nil && at.Before(r.Since.AsTime().Truncate(time.Second))
		switch { // an empty case skips the event
		case e.Type != corev1.EventTypeWarning:
		case healthy && !q.isRecent(at):
		case q.alreadyShows(r, api.KeyOf(o), q.eventText(e)):
		// Skip the warnings about volumes and nodes that are outdated, or that are reported in another way, such
		// as from the current state.
		case q.isStaleVolumeWarning(e, o, r):
		case q.isSettledNodeWarning(o, e):
		case len(shown) == maxWarnings || slices.ContainsFunc(shown, func(other *corev1.Event) bool { return other.Reason == e.Reason }):
		case slices.Contains(pastReasons, e.Reason), resource == "nodes", !healthy && isCurrentSkip(e, events):
			shown = append(shown, e)
		case resource == "pods":
			if !slices.Contains(livePodReasons, e.Reason) {
				shown = append(shown, e)
			}
		case slices.Contains(liveResources, resource) && (!unexplained || predatesWait): // shown only if nothing else explains the current wait
		case !superseded(e, events, healthy):
			shown = append(shown, e)
		}
	}
	return shown
}

// isCurrentSkip reports whether warning is about a skipped rollback, and no other rollout has begun since.
func isCurrentSkip(warning *corev1.Event, events []*corev1.Event) bool {
	return warning.Reason == "RollbackSkipped" && !slices.ContainsFunc(events, func(e *corev1.Event) bool {
		return e.Reason == "ScalingReplicaSet" && eventTime(e).After(eventTime(warning))
	})
}

// superseded reports whether the component that wrote warning has reported a success since. Times
// have a resolution of one second, so a tie counts only if the object is healthy.
func superseded(warning *corev1.Event, events []*corev1.Event, healthy bool) bool {
	return slices.ContainsFunc(events, func(e *corev1.Event) bool {
		order := eventTime(e).Compare(eventTime(warning))
		isLater := order > 0 || order == 0 && healthy
		return e.Type == corev1.EventTypeNormal && e.Source.Component == warning.Source.Component && isLater
	})
}

// addWarnings adds the relevant Warning events of o as causes to r, the explanation of o.
func (q *inquiry) addWarnings(r *messages.Reason, o api.Object) {
	p, isPod := o.(*corev1.Pod)
	var causes []*messages.Reason
	for _, e := range q.warnings(o, r) {
		cause := why.Warn(why.Waiting("WarningEvent", "reports: %s", q.eventText(e)))
		if r.State == stateWaiting && len(r.Causes) == 0 && !isPod { // the warning is the only explanation
			why.SetState(cause, stateStuck, "WarningEvent")
		}
		if isPod && podutil.IsPodReady(p) && !eventTime(e).After(podutil.GetPodReadyCondition(p.Status).LastTransitionTime.Time) {
			cause.Severity = messages.Severity_SEVERITY_INFO // the pod has become ready all the same
		}
		causes = append(causes, why.Of("event "+e.Reason, why.Since(cause, eventTime(e), time.Time{})))
	}
	addProblem(r, "WarningEvent", "it has a recent warning", causes...)
}

// warnedObjects returns the keys of the objects that have a recent warning.
func (q *inquiry) warnedObjects(namespace string) map[api.Key]bool {
	warned := map[api.Key]bool{}
	for _, record := range q.list("events", namespace) {
		if !bytes.Contains(record.Value, []byte(corev1.EventTypeWarning)) { // spares decoding most events
			continue
		}
		e, ok := reconcile.Object(record).(*corev1.Event)
		if !ok || e.Type != corev1.EventTypeWarning || !q.isRecent(eventTime(e)) {
			continue
		}
		about := e.InvolvedObject
		if k := q.snapshot.KindNamed(schema.FromAPIVersionAndKind(about.APIVersion, about.Kind).GroupKind()); k != nil {
			warned[k.Key(about.Namespace, about.Name)] = true
		}
	}
	return warned
}
