package rules

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file selects the Warning events that "troupe why" shows as causes.

// The limits for one object. Users can write any number of events.
const (
	maxWarnings = 3
	maxEvents   = 200
)

// An event outlives its cause. Where an actor or a condition reports the same failure from the
// current state, the event is ignored. Any other warning is shown, so a new one needs no entry here.
var (
	// livePodReasons are the pod events whose cause the pod's actors report while it lasts.
	livePodReasons = []string{
		"BackOff", catalog.CallOverdue, "ErrImageNeverPull", "Evicted", "Failed", "FailedCreatePodSandBox", "FailedMount", "FailedScheduling",
		"InspectFailed", catalog.KillFailed, "NetworkNotReady", "NodeNotReady", "ProbeWarning", "ResizeDeferred", "ResizeError", "ResizeInfeasible", "Unhealthy",
	}
	// liveResources are the resources whose actors or conditions report the cause of every warning but pastReasons.
	liveResources = []string{
		"services", "ingresses.networking.k8s.io", api.Claims, api.Volumes, autoscalers,
		"deployments.apps", "replicasets.apps", "replicationcontrollers",
	}
	// pastReasons are one-time events, of which the current state shows nothing.
	pastReasons = []string{"FailedOver", "OwnerRefInvalidNamespace", "RequestFailed"}
)

func warningEvents(v view.View, o api.Object) []rule.Finding {
	r := v.Reason
	notWorthListing := v.Screening && (!v.HasRecentWarning(api.KeyOf(o)) || judge.IsOutdatedFailure(v.Optional(), o))
	if notWorthListing || r.State == rule.Unknown {
		return nil
	}
	p, isPod := o.(*corev1.Pod)
	var causes []*messages.Reason
	for _, e := range warnings(v, o) {
		cause := why.Waiting(catalog.WarningEvent, "reports: %s", view.EventText(e))
		readySince := isPod && podutil.IsPodReady(p) && !view.EventTime(e).After(podutil.GetPodReadyCondition(p.Status).LastTransitionTime.Time)
		if isUnexplainedWait(v) && !isPod && r.Code != catalog.JobRunning { // the warning is the only explanation
			why.SetState(cause, rule.Stuck, catalog.WarningEvent)
		} else if !readySince {
			why.Warn(cause)
		}
		causes = append(causes, why.Of("event "+e.Reason, since(view.EventTime(e), cause)))
	}
	return rule.Causes(rule.But(catalog.WarningEvent, "it has a recent warning"), causes...)
}

// isUnexplainedWait is false for a failure that its actor has explained, and that was then judged to be harmless.
func isUnexplainedWait(v view.View) bool {
	return v.Reason.State == rule.Waiting && len(v.Reason.Causes) == 0 && v.Answer.GetState() != rule.Stuck
}

// warnings returns the Warning events of o that add something to its explanation: the newest for each event reason.
func warnings(v view.View, o api.Object) (shown []*corev1.Event) {
	r, resource, events := v.Reason, api.KeyOf(o).Resource, first(maxEvents, v.Events(o))
	healthy := r.State == rule.Done || r.Code == catalog.Notice
	for _, e := range events {
		at := view.EventTime(e)
		predatesWait := r.Since != nil && at.Before(r.Since.AsTime().Truncate(time.Second))
		switch { // an empty case skips the event
		case e.Type != corev1.EventTypeWarning:
		case healthy && !v.IsRecent(at):
		case resource == "pods" && slices.Contains(livePodReasons, e.Reason):
		case e.Reason == "TrialFailed": // replacementTrials notes it
		// Skip the warnings about volumes and nodes that are outdated, or that are reported in another way, such
		// as from the current state.
		case isStaleVolumeWarning(v, e, o, r):
		case isSettledNodeWarning(v, o, e):
		case len(shown) == maxWarnings || slices.ContainsFunc(shown, func(other *corev1.Event) bool { return other.Reason == e.Reason }):
		case v.Shows(r, api.KeyOf(o), view.EventText(e)): // late, because it copies r
		case slices.Contains(pastReasons, e.Reason), resource == "nodes", resource == "pods", !healthy && isCurrentSkip(e, events):
			shown = append(shown, e)
		case slices.Contains(liveResources, resource) && (!isUnexplainedWait(v) || predatesWait): // shown only if nothing else explains the current wait
		case !superseded(e, events, healthy):
			shown = append(shown, e)
		}
	}
	return shown
}

// isCurrentSkip reports whether warning is about a skipped rollback, and no other rollout has begun since.
func isCurrentSkip(warning *corev1.Event, events []*corev1.Event) bool {
	return warning.Reason == "RollbackSkipped" && !slices.ContainsFunc(events, func(e *corev1.Event) bool {
		return e.Reason == "ScalingReplicaSet" && view.EventTime(e).After(view.EventTime(warning))
	})
}

// superseded reports whether the component that wrote warning has reported a success since. Times
// have a resolution of one second, so a tie counts only if the object is healthy.
func superseded(warning *corev1.Event, events []*corev1.Event, healthy bool) bool {
	return slices.ContainsFunc(events, func(e *corev1.Event) bool {
		order := view.EventTime(e).Compare(view.EventTime(warning))
		isLater := order > 0 || order == 0 && healthy
		return e.Type == corev1.EventTypeNormal && e.Source.Component == warning.Source.Component && isLater
	})
}

// isStaleVolumeWarning reports whether a warning of the volume controller must not be added to r, the
// reason of o. The controller itself reports the failures that last, so only one-time events count.
func isStaleVolumeWarning(v view.View, e *corev1.Event, o api.Object, r *messages.Reason) bool {
	switch {
	case e.Source.Component != persistent.Provisioner, e.Reason == "ProvisioningFailed":
		return false
	case e.Reason == "FailedOver":
		return !v.IsRecent(view.EventTime(e))
	case e.Reason != "RequestFailed":
		return true
	case r.State != rule.Done && r.Code != catalog.Notice: // a failed request leaves the volume unchanged, so it explains no other problem
		return true
	}
	var s persistent.Status
	if c, ok := o.(*corev1.PersistentVolumeClaim); ok {
		s, _ = volumeStatus(v, c)
	}
	lastRequestSucceeded := s.Outcome != nil && s.Outcome.Error == ""
	scheduledRunSince := s.Scheduled.Unix() > view.EventTime(e).Unix()
	return lastRequestSucceeded || scheduledRunSince
}
