// Package judge decides how severe a failure is, and which object is at its root. Its results are the same
// for "troupe why", lists, notifications, metrics and the dashboard.
package judge

import (
	"cmp"
	"slices"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// Prune drops the causes that are done or unresolved, and words the subjects.
func Prune(r *messages.Reason) {
	subject := r.Name
	if r.Resource != "" {
		subject = why.Kind(r.Resource) + " " + r.Name
	}
	r.Subject, r.Text = safetext.Sentence(subject, safetext.MaxName), view.PrintableLine(r.Text)
	r.Causes = slices.DeleteFunc(r.Causes, func(c *messages.Reason) bool {
		usableClaim := r.Resource == "pods" && c.Resource == api.Claims && slices.Contains(protectionCodes, c.Code)
		return why.Open(c) || c.State == rule.Done || usableClaim
	})
	for _, c := range slices.Concat(r.Causes, r.Notes) {
		Prune(c)
	}
}

// protectionCodes are those of a PVC that pods can use, but whose data is not protected or limited as requested.
var protectionCodes = []string{
	catalog.BackingUp, catalog.BackupFailed, catalog.BackupOverdue, catalog.CopyFailed, catalog.CreatingStandby, catalog.FailoverInactive, catalog.SizeNotEnforced, catalog.SpaceNotReserved, catalog.NoStandby, catalog.ReplacingStandby, catalog.StandbyOutdated,
}

// RollUp prunes r and sorts its causes, worst first, which lets [rootcause.Of] find the root cause. A reason
// inherits the highest severity of its causes, and is stuck if it waits for a stuck or silent one.
func RollUp(r *messages.Reason) *messages.Reason {
	Prune(r)
	inherit(r)
	return r
}

func inherit(r *messages.Reason) {
	for _, c := range r.Causes {
		inherit(c)
		if hasOtherReadyPods(r, c) {
			Limit(rule.Warning, c)
		}
		r.Severity = max(r.Severity, c.Severity)
		if r.State == rule.Waiting && c.State != rule.Waiting {
			r.State = rule.Stuck
		}
	}
	slices.SortStableFunc(r.Causes, WorstFirst)
	inheritsSince := r.Since == nil || r.Code == catalog.PodsNotReady || r.Code == catalog.NoReadyEndpoints
	if len(r.Causes) > 0 && r.Causes[0].Since != nil && inheritsSince {
		r.Since = r.Causes[0].Since // the owner knows only when its pods were created
	}
	// A measurement that concerns both a route and its pod appears once, at the end of the chain.
	all := slices.Clone(r.Causes)
	r.Causes = slices.DeleteFunc(r.Causes, func(c *messages.Reason) bool {
		return c.GetDetails().GetRequests() != nil && slices.ContainsFunc(all, func(other *messages.Reason) bool { return repeats(other, c) })
	})
}

func repeats(r, measured *messages.Reason) bool {
	return slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool {
		same := c.Name == measured.Name && c.Code == measured.Code && c.Severity >= measured.Severity
		return same || repeats(c, measured)
	})
}

// hasOtherReadyPods reports whether r is about a Service that has ready pods besides the pod of cause.
func hasOtherReadyPods(r, cause *messages.Reason) bool {
	return r.Resource == "services" && r.Code == catalog.PodsNotReady && cause.Resource == "pods"
}

// Limit caps the severity of reasons and their causes. What is only informational needs no help, so it is not stuck.
func Limit(atMost messages.Severity, reasons ...*messages.Reason) {
	for _, r := range reasons {
		r.Severity = min(r.Severity, atMost)
		if atMost == rule.Info && r.State == rule.Stuck {
			r.State = rule.Waiting
		}
		Limit(atMost, r.Causes...)
	}
}

// Recovering caps reasons at a warning that is expected to end without help.
func Recovering(reasons ...*messages.Reason) {
	for _, r := range reasons {
		r.Severity = min(r.Severity, rule.Warning)
		if r.State == rule.Stuck {
			r.State = rule.Waiting
		}
		Recovering(r.Causes...)
	}
}

// WorstFirst orders reasons by severity, and then by state.
func WorstFirst(a, b *messages.Reason) int {
	states := []messages.ReasonState{rule.Waiting, rule.Unknown, rule.Stuck}
	return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(slices.Index(states, b.State), slices.Index(states, a.State)))
}
