package rules

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/probetext"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/logpattern"
	"github.com/troupe-sh/troupe/apiserver/reasons/podlogs"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file weighs the evidence that a blocked connection causes an app's failure. Many apps also fail to reach
// something optional, so the two must be linked by their timing, by the log, or by the server's outage.

// A cause needs one strong sign or two weak ones. Signs can also count against it.
const (
	weak               = 1
	strong             = 2
	sufficientEvidence = 2
)

const (
	requestMargin = 100 * time.Millisecond // for the clocks of two nodes, and the delay of a log
	streamSkew    = 2 * time.Millisecond   // within which lines of stdout and stderr can be logged in either order
	shortRequest  = 3 * time.Second        // a longer one coincides with background work by chance
	retryWindow   = 70 * time.Second       // covers TCP's longest pause between two attempts
)

// How common libraries word each result.
var (
	connectWords = regexp.MustCompile(`(?i)connection refused|ECONNREFUSED|ETIMEDOUT|EHOSTUNREACH|no route to host|unreachable|connect.{0,40}(timed out|timeout)|(cannot|can't|could not|couldn't|unable to|failed to) connect`)
	lookupWords  = regexp.MustCompile(`(?i)ENOTFOUND|EAI_AGAIN|getaddrinfo|no such host|unknown ?host|name or service not known|name resolution|not resolve`)
)

// appFailure is a failure that a dependency could cause.
type appFailure struct {
	view   view.View
	pod    *corev1.Pod
	reason *messages.Reason
	moment logpattern.Moment

	requests *messages.FailedRequests // nil for a container's failure
	exited   bool                     // by itself
	hangs    bool
	doubt    int // the evidence for another explanation
}

// isAppFailure reports whether c, a cause of a pod, is a failure of the app itself.
func isAppFailure(c *messages.Reason) bool {
	stalls := c.Code == catalog.ProbeFailed || c.Code == catalog.InitContainerRunning
	return rule.IsProblem(c) && (judge.IsExit(c) || stalls || c.GetDetails().GetRequests() != nil)
}

// appFailureOf prefers an exit, because that makes probes and requests fail too.
func appFailureOf(v view.View, p *corev1.Pod) (f appFailure, found bool) {
	failures := slices.DeleteFunc(slices.Clone(v.Reason.Causes), func(c *messages.Reason) bool { return !isAppFailure(c) })
	if len(failures) == 0 {
		return f, false
	}
	f = appFailure{view: v, pod: p, reason: failures[max(slices.IndexFunc(failures, judge.IsExit), 0)]}
	for _, other := range failures { // of other routes: a connection has only the time of its last attempt
		isAlike := other.Code == f.reason.Code && other.Severity == f.reason.Severity
		if isAlike && view.LatestRequestFirst(other, f.reason) < 0 {
			f.reason = other
		}
	}
	if f.requests = f.reason.GetDetails().GetRequests(); f.requests != nil {
		f.moment = logpattern.Moment{From: f.requests.LastStarted.AsTime(), To: f.requests.LastEnded.AsTime(), Margin: requestMargin}
		f.hangs = f.reason.Code == catalog.BackendTimeout || f.requests.Status == http.StatusGatewayTimeout
		for _, e := range first(1, failedEndpoints(v, f.reason)) {
			if graph.TopOwner(v, api.KeyOf(e.Pod)) == graph.TopOwner(v, api.KeyOf(p)) {
				f.pod = e.Pod // the times are those of a request to this replica
			}
		}
		return f, true
	}
	f.moment = logpattern.Moment{From: v.Now, To: v.Now, Margin: retryWindow}
	variant := why.VariantOf(f.reason)
	for _, c := range containerStatuses(p) {
		if !why.IsOfContainer(c.Name, f.reason) {
			continue
		}
		f.moment.Container = c.Name
		if exit := judge.LastExit(&c); exit != nil && judge.IsExit(f.reason) {
			f.moment.From, f.moment.To = exit.FinishedAt.Time, exit.FinishedAt.Add(time.Second) // the status has whole seconds
			f.moment.Margin = min(retryWindow, f.moment.To.Sub(exit.StartedAt.Time))
			_, stopped := stopOfRun(v, p, c.Name, exit)
			f.exited, variant = !stopped, why.ExitVariant(exit)
			if stopped {
				variant = probetext.Classify(cmp.Or(lastProbeResult(v, p, c.Name, pod.Liveness), lastProbeResult(v, p, c.Name, pod.Startup)))
			}
		}
	}
	switch variant {
	case catalog.OutOfMemory, catalog.StartError, catalog.ProbeRejected:
		f.doubt = 2 * strong
	case catalog.ProbeRefused: // unless the app is still waiting to open its ports, the probe may be wrong
		if judge.IsExit(f.reason) || len(v.Activity(p).GetListeners()) > 0 {
			f.doubt = strong
		}
	case catalog.ProbeTimedOut:
		f.hangs = true
	}
	return f, true
}

// rank weighs the connections, and returns the most likely cause first.
func (f appFailure) rank(all []blockedConnection) []blockedConnection {
	all = slices.DeleteFunc(all, func(b blockedConnection) bool { return f.requests == nil && isSelfCheck(f.view, f.pod, b.Connection) })
	if len(all) == 0 {
		return nil
	}
	log := slices.DeleteFunc(slices.Clone(podlogs.At(f.view, f.pod, f.moment, f.exited)), logpattern.Pattern.IsAccess)
	var names []*regexp.Regexp
	for _, b := range all {
		names = append(names, b.namePattern())
	}
	for i, b := range all {
		concerns := func(p logpattern.Pattern) bool {
			text := strings.Join(p.Lines, "\n")
			isNamed := func(name *regexp.Regexp) bool { return name.MatchString(text) }
			return isNamed(names[i]) || b.isDescribedIn(text) && !slices.ContainsFunc(names, isNamed)
		}
		logged := f.logEvidence(log, concerns)
		logsOutage := f.isShortRequest() && f.isOutage(b) && slices.ContainsFunc(log, concerns)
		if logsOutage {
			logged = max(logged, weak) // an app often follows its library's error with a general one
		}
		all[i].evidence = f.timingEvidence(b) + f.serverEvidence(b) + logged - f.doubt
	}
	slices.SortStableFunc(all, func(a, b blockedConnection) int { return b.evidence - a.evidence })
	return all
}

func (f appFailure) isShortRequest() bool {
	return f.requests != nil && f.moment.To.Sub(f.moment.From) < shortRequest
}

// isOutage reports whether b goes to a deployed server, unlike a Service that selects nothing.
func (f appFailure) isOutage(b blockedConnection) bool {
	if !b.Failed() || b.obstacle.State != rule.Stuck {
		return false
	}
	return b.Target.Resource == "pods" || len(graph.Targets(f.view, f.view.Object(b.Target), graph.Selects)) > 0
}

// behind returns the failure of the same requests in a server to which the app may have passed them on.
func (f appFailure) behind(server *corev1.Pod) appFailure {
	f.pod, f.moment.Container = server, ""
	f.doubt = max(f.doubt, weak) // nothing measures the server's responses
	return f
}

func (f appFailure) timingEvidence(b blockedConnection) int {
	activity := f.view.Activity(f.pod)
	mayBeUnrecorded := activity == nil || activity.Incomplete || usesHostDNS(f.pod)
	switch {
	case !b.Failed() && mayBeUnrecorded:
		return 0
	case !b.Failed(), f.moment.From.Sub(b.LastSeen) > max(retryWindow, f.moment.Margin):
		return -weak
	case b.LastSeen.Before(f.moment.From.Add(-f.moment.Margin)):
		return 0
	}
	// Only a missing response makes an app wait, unless the app retries.
	waits := b.Result == graph.NoResponse || b.Result == graph.LookupFailed
	if f.hangs && !waits {
		return -weak
	}
	if f.reason.Code == catalog.InitContainerRunning { // it has no background work
		return strong
	}
	if f.requests == nil {
		return weak
	}
	during := !b.LastSeen.After(f.moment.To.Add(f.moment.Margin))
	distinctive := waits || f.isShortRequest()
	// On a busy site, the latest attempt belongs to a later request than the one that the proxy has reported.
	keepsPace := b.LastSeen.Sub(f.moment.To) < shortRequest && b.Count >= f.requests.Failed
	switch {
	case during && distinctive:
		return strong
	case during || keepsPace:
		return weak
	}
	return 0
}

// serverEvidence is higher for a server that someone has deployed, and that the app has been using.
func (f appFailure) serverEvidence(b blockedConnection) (sum int) {
	if b.Worked {
		sum += weak
	}
	svc := view.Get[*corev1.Service](f.view, b.Target)
	isOwn := b.Target == api.KeyOf(f.pod) || svc != nil && graph.SelectsPod(svc, f.pod) // then it fails because the app does
	if b.Target != (api.Key{}) && b.obstacle.State != rule.Done && !isOwn {
		sum += weak
	}
	return sum
}

// logEvidence weighs the log for the connection whose lines concerns selects.
func (f appFailure) logEvidence(log []logpattern.Pattern, concerns func(logpattern.Pattern) bool) int {
	if len(log) == 0 {
		return 0
	}
	telling := log[0]
	last := slices.MaxFunc(log, func(a, b logpattern.Pattern) int { return a.Time.Compare(b.Time) })
	hasOtherLastWords := slices.ContainsFunc(log, func(p logpattern.Pattern) bool { return last.Time.Sub(p.Time) < streamSkew && !concerns(p) })
	switch carriedOn := f.exited && len(telling.Lines) == 1; {
	case f.exited && !hasOtherLastWords, concerns(telling) && !carriedOn:
		return strong
	case concerns(telling), f.exited && (last.IsError() || concerns(last)) && slices.ContainsFunc(log, concerns):
		return 0
	case telling.IsError() || f.exited:
		return -weak
	}
	return 0
}

// namePattern matches a text that names b's destination.
func (b blockedConnection) namePattern() *regexp.Regexp {
	ip := b.Address.Addr()
	if ip.IsLoopback() {
		return regexp.MustCompile(fmt.Sprintf(`(?i)((localhost|[.:]1\]?):|port[ =:]*)%d\b`, b.Address.Port()))
	}
	hosts := regexp.QuoteMeta(cmp.Or(b.Host, ip.String()))
	if ip.IsValid() {
		hosts += "|" + regexp.QuoteMeta(ip.String())
	}
	return regexp.MustCompile(`(?i)(^|[^\w./-]|//)(` + hosts + `)($|[^\w.-]|\.\W|\.$)`)
}

func (b blockedConnection) isDescribedIn(text string) bool {
	if b.Address.IsValid() {
		return connectWords.MatchString(text)
	}
	return b.Failed() && lookupWords.MatchString(text)
}
