package rules

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file reports the connections that a pod cannot make: as the cause of its app's failure if the evidence links
// the two, as a note if it does not, and as a hint if the app works.

const (
	maxCheckedConnections = 8  // of one pod
	maxCheckedServers     = 10 // pods behind one failing app
)

var cannotConnect = rule.But(catalog.DependencyUnreachable, "it cannot connect to a dependency")

// blockedConnection has failed, or is only named in the spec and would fail.
type blockedConnection struct {
	graph.Connection
	client   *corev1.Pod
	obstacle *messages.Reason
	evidence int // that it causes the app's failure
}

func blockedConnections(v view.View, p *corev1.Pod) (all []blockedConnection) {
	observed := graph.Connections(v, p)
	declared := graph.Declared(v, p, observed)
	failed := slices.DeleteFunc(observed, func(c graph.Connection) bool { return !c.Failed() })
	slices.SortStableFunc(failed, func(a, b graph.Connection) int { return cmp.Compare(b.Target.Resource, a.Target.Resource) }) // Services first
	for _, c := range append(first(maxCheckedConnections, failed), declared...) {
		if obstacle := findObstacle(v, p, c); c.Failed() || obstacle.State == rule.Stuck {
			all = append(all, blockedConnection{Connection: c, client: p, obstacle: obstacle})
		}
	}
	return all
}

// private returns text, which is a part of a destination, unless it would leave the cluster although only the app knows it.
func private(v view.View, c graph.Connection, text, fallback string) string {
	isKnown := c.Where != "" || c.Target != (api.Key{}) || c.Address.Addr().IsLoopback()
	if v.Purpose == view.Background && !isKnown {
		return fallback
	}
	return text
}

func ofApp(p *corev1.Pod, r *messages.Reason) *messages.Reason {
	return why.Of("the app in pod "+p.Name, r)
}

// reason describes b, without following its obstacle.
func (b blockedConnection) reason(v view.View, severity messages.Severity) *messages.Reason {
	code := b.obstacle.Code
	if b.obstacle.State != rule.Stuck {
		code = catalog.DependencyUnreachable
	}
	var r *messages.Reason
	switch {
	case !b.Failed():
		r = why.Of(b.Where, why.Stuck(code, "names %s, but %s", b.Host, why.TextOf(b.obstacle)))
	case b.Address.IsValid():
		r = ofApp(b.client, why.Stuck(code, "cannot connect to %s (%s%s)", private(v, b.Connection, b.String(), "a server"), b.Outcome(), phrase.Incidental(", %s", b.attempts(v))))
	default:
		r = ofApp(b.client, why.Stuck(code, "cannot resolve %s%s", private(v, b.Connection, "the name "+b.Host, "a name"), phrase.Incidental(" (%s)", b.attempts(v))))
	}
	if b.Failed() && b.obstacle.State != rule.Unknown {
		why.Append(r, ": %s", why.TextOf(b.obstacle))
	}
	if v.Purpose != view.Background { // the destination can be private
		why.Relate(r, b.Key())
	}
	return withSeverity(severity, why.As(why.VariantOf(b.obstacle), r))
}

func (b blockedConnection) attempts(v view.View) string {
	text := why.Count(int(b.Count), "attempt")
	if age := v.Now.Sub(b.LastSeen); age >= time.Minute {
		text += " until " + why.Count(int(age.Minutes()), "minute") + " ago"
	}
	return text
}

func withSeverity(severity messages.Severity, r *messages.Reason) *messages.Reason {
	judge.Limit(severity, r)
	return r
}

// failingDependencies explains an app's failure by its connections.
func failingDependencies(v view.View, p *corev1.Pod) []rule.Finding {
	failure, fails := appFailureOf(v.Optional(), p)
	if !fails {
		return nil
	}
	causes, notes := failure.explain(map[api.Key]bool{})
	for _, c := range causes {
		c.Since = failure.reason.Since
	}
	hasUnexplainedRequests := len(causes) == 0 && failure.requests != nil
	if hasUnexplainedRequests && v.Purpose == view.Single && v.Activity(p) == nil {
		notes = append(notes, unknownConnections(v.Optional(), p))
	}
	return append(rule.First(rule.Causes(cannotConnect, causes...)), rule.Notes(notes...)...)
}

func unknownConnections(v view.View, p *corev1.Pod) *messages.Reason {
	cause := "its node has an older version or did not respond"
	switch {
	case !v.NeedLogs(api.KeyOf(p)):
		cause = "they and its log need the permission to get pods/log"
	case p.Spec.HostNetwork:
		cause = "they are not recorded with hostNetwork"
	}
	return ofApp(p, why.Done("has unknown connections, so a dependency may be the cause: %s", cause))
}

// explain looks for a cause among the app's blocked connections, then in its servers, then in its accept queue.
func (f appFailure) explain(checked map[api.Key]bool) (causes, notes []*messages.Reason) {
	checked[api.KeyOf(f.pod)] = true
	blocked := f.rank(blockedConnections(f.view, f.pod))
	for _, b := range first(reconcile.Named, blocked) {
		r := b.reason(f.view, f.reason.Severity)
		if b.evidence >= max(sufficientEvidence, blocked[0].evidence) {
			causes = append(causes, why.For(r, b.obstacle.Causes...))
		} else if b.obstacle.State != rule.Done {
			notes = append(notes, why.Of(r.Name, why.Done("%s", why.TextOf(r))))
		}
	}
	if len(causes) == 0 && (f.requests != nil || f.hangs) {
		causes = f.failingServer(checked)
	}
	if r := acceptQueue(f.view, f.pod, stalledQueue); r != nil && f.hangs {
		causes = append(causes, withSeverity(f.reason.Severity, r))
	}
	return causes, notes
}

// failingServer follows the app's connections, as from a front end to an API that cannot reach its database.
func (f appFailure) failingServer(checked map[api.Key]bool) []*messages.Reason {
	for _, c := range graph.Connections(f.view, f.pod) {
		for _, server := range first(reconcile.Named, graph.Pods(f.view, f.view.Object(c.Target))) {
			if checked[api.KeyOf(server)] || len(checked) > maxCheckedServers {
				continue
			}
			if causes, _ := f.behind(server).explain(checked); len(causes) > 0 {
				uses := withSeverity(f.reason.Severity, why.Stuck(catalog.DependencyUnreachable, "depends on %s", c.String()))
				why.Relate(uses, c.Target, graph.TopOwner(f.view, api.KeyOf(server)), api.KeyOf(server))
				return []*messages.Reason{ofApp(f.pod, why.For(uses, causes...))}
			}
		}
	}
	return nil
}

// The kernel completes the handshakes of a hung app, so its clients and TCP probes succeed in connecting. These
// are the lengths from which its accept queue counts: while requests time out, and without such a sign.
const (
	stalledQueue = 2
	longQueue    = 5
)

// acceptQueue describes the longest accept queue of a pod, or returns nil if it is shorter than atLeast.
func acceptQueue(v view.View, p *corev1.Pod, atLeast int64) *messages.Reason {
	listeners := v.Activity(p).GetListeners()
	if len(listeners) == 0 || listeners[0].Queued < atLeast {
		return nil
	}
	at, _ := netip.ParseAddrPort(listeners[0].Address)
	return ofApp(p, why.Stuck(catalog.ConnectionsNotAccepted,
		"has not accepted %sconnections that wait on port %d: it hangs, or all of its threads or processes are busy", phrase.Incidental("%d ", listeners[0].Queued), at.Port()))
}

// newestPod returns the pod whose activity stands for o in hints, or nil.
func newestPod(v view.View, o api.Object) *corev1.Pod {
	if v.Purpose == view.List && graph.PodOf(o) == nil { // the list has the workloads of Services and routes
		return nil
	}
	pods := currentPods(v, o)
	if len(pods) == 0 {
		return nil
	}
	return slices.MaxFunc(pods, func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
}

// connectionHints reports the connections of an app that is not known to fail.
func connectionHints(v view.View, o api.Object) (found []rule.Finding) {
	v = v.Optional()
	p := newestPod(v, o)
	isDisconnectedWorker := func(c *messages.Reason) bool { return c.Resource == "" && c.Code == catalog.NotWorking }
	if p == nil || hasAppFailure(v.Reason) || slices.ContainsFunc(v.Reason.Causes, isDisconnectedWorker) {
		return nil
	}
	for _, b := range blockedConnections(v, p) {
		if b.obstacle.State == rule.Stuck && !isSelfCheck(v, p, b.Connection) {
			found = append(found, rule.Causes(rule.But(catalog.DependencyUnreachable, "connections can fail"), b.reason(v, rule.Info))...)
		}
	}
	if r := acceptQueue(v, p, longQueue); r != nil {
		found = append(found, rule.Causes(rule.Notice, withSeverity(rule.Info, r))...)
	}
	return first(reconcile.Named, found)
}

func hasAppFailure(r *messages.Reason) bool {
	return r.Resource == "pods" && slices.ContainsFunc(r.Causes, isAppFailure) || slices.ContainsFunc(r.Causes, hasAppFailure)
}

// isSelfCheck reports whether c goes to a port that the pod itself should serve, as an exec probe's does.
func isSelfCheck(v view.View, p *corev1.Pod, c graph.Connection) bool {
	port := int32(c.Address.Port())
	declares := func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.ContainerPort == port })
	}
	targets := func(svc *corev1.Service) bool {
		return slices.ContainsFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.TargetPort.IntVal == port })
	}
	isOwn := c.Address.Addr().IsLoopback() || c.Target == api.KeyOf(p)
	return isOwn && (slices.ContainsFunc(p.Spec.Containers, declares) || slices.ContainsFunc(graph.Services(v, p), targets))
}
