package rules

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// A worker serves no requests, so its connections are all that Troupe observes of its work.

const (
	minWorkerAttempts = 3
	// workerStartTime is how long a new worker can normally wait for the servers that were deployed with it.
	workerStartTime = time.Minute
)

// disconnectedWorker makes it a problem that a worker keeps trying to reach a dependency, and reaches nothing at all.
func disconnectedWorker(v view.View, o api.Object) []rule.Finding {
	if graph.PodOf(o) == nil || rule.IsProblem(v.Reason) {
		return nil
	}
	v = v.Optional()
	p := newestPod(v, o)
	if p == nil || !isDisconnected(v, p) {
		return nil
	}
	var causes []*messages.Reason
	for _, b := range blockedConnections(v, p) {
		keepsTrying := b.Count >= minWorkerAttempts && b.LastSeen.Sub(firstStart(p)) >= workerStartTime
		if keepsTrying && b.obstacle.State == rule.Stuck && isDependency(v, b.Connection) {
			causes = append(causes, why.For(b.reason(v, rule.Warning), b.obstacle.Causes...))
		}
	}
	if len(causes) == 0 {
		return nil
	}
	r := why.Warn(why.Stuck(catalog.NotWorking, "serves no clients, and all of its connections fail"))
	return rule.Causes(rule.Measured, ofApp(p, why.For(r, first(reconcile.Named, causes)...)))
}

// isDisconnected reports whether p is a permanent worker that is known to have reached nothing outside itself.
func isDisconnected(v view.View, p *corev1.Pod) bool {
	isPermanent := graph.HasWorkload(p) && p.Spec.RestartPolicy == corev1.RestartPolicyAlways
	if !isPermanent || !graph.IsWorker(v, p) {
		return false
	}
	activity := v.Activity(p)
	if activity == nil || activity.Incomplete {
		return false
	}
	mayServe := len(activity.Listeners) > 0 && len(graph.Services(v, p)) > 0 // on a port that it does not declare
	hasWorked := func(c graph.Connection) bool { return c.Worked && !c.Address.Addr().IsLoopback() }
	return !mayServe && !slices.ContainsFunc(graph.Connections(v, p), hasWorked)
}

// isDependency reports whether the destination of c is in the pod's spec or in the cluster, unlike that of a built-in
// check for updates.
func isDependency(v view.View, c graph.Connection) bool {
	isShortName := c.Host != "" && !strings.Contains(c.Host, ".") && !c.Address.IsValid()
	isInCluster := c.Target != (api.Key{}) || isShortName || strings.HasSuffix(c.Host, "."+v.Domain)
	return isInCluster || c.Where != ""
}
