package rules

import (
	"cmp"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/podlogs"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file relates the failed requests that the ingress proxies observe to the pods that got them.

// appFailures are the codes of requests that the app itself failed, as opposed to a route that does not suit it.
var appFailures = []string{catalog.BackendErrors, catalog.BackendReset, catalog.BackendTimeout}

// failedEndpoints returns the readable pods behind an observation, first the one that failed last. If nearly all
// requests fail, so do the other pods of that Service port.
func failedEndpoints(v view.View, observation *messages.Reason) []graph.Endpoint {
	const nearlyAllPercent = 90
	requests := observation.GetDetails().GetRequests()
	for _, key := range why.Related(observation) {
		svc := view.Get[*corev1.Service](v.Optional(), key)
		if svc == nil || requests == nil {
			continue
		}
		for _, port := range svc.Spec.Ports {
			all := slices.DeleteFunc(graph.Endpoints(v, svc, &port), func(e graph.Endpoint) bool { return e.Pod == nil })
			i := slices.IndexFunc(all, func(e graph.Endpoint) bool {
				return net.JoinHostPort(e.Address, strconv.Itoa(int(e.Port))) == requests.Endpoint
			})
			if i < 0 {
				continue
			}
			all[0], all[i] = all[i], all[0]
			if requests.Failed*100 < requests.Total*nearlyAllPercent {
				return all[:1]
			}
			return all
		}
	}
	return nil
}

// failingRequests makes the requests that an app fails a problem of its pod, and thereby of its workload.
func failingRequests(v view.View, p *corev1.Pod) (found []rule.Finding) {
	routed := len(v.Public().List(ingressapi.Ingresses, p.Namespace)) > 0 || v.Snapshot().Any(gatewayapi.Gateways)
	if !routed { // spares the queries to all nodes
		return nil
	}
	byPod := view.Once(v, "failing requests", func() map[api.Key][]*messages.Reason { return appFailuresByPod(v.Optional()) })
	for _, r := range first(reconcile.Named, byPod[api.KeyOf(p)]) {
		found = append(found, rule.Causes(rule.Measured, proto.CloneOf(r))...)
	}
	return found
}

// failingServiceRequests shows the failed requests of a Service's pods. They are no cause for its other routes and clients.
func failingServiceRequests(v view.View, svc *corev1.Service) []rule.Finding {
	failing := slices.DeleteFunc(graph.Pods(v, svc), func(p *corev1.Pod) bool { return len(failingRequests(v, p)) == 0 })
	return rule.FollowProblems(summarizePod, graph.Keys(failing)...)
}

func appFailuresByPod(v view.View) map[api.Key][]*messages.Reason {
	var observed []*messages.Reason
	seen := map[api.Key]bool{}
	for _, n := range v.ObservationsOn(v.NodeNames()...) {
		for key := range n.ByObject {
			if slices.Contains(graph.Routes, key.Resource) && !seen[key] && v.Exists(key) {
				seen[key] = true
				observed = append(observed, v.Observed(key)...)
			}
		}
	}
	slices.SortStableFunc(observed, func(a, b *messages.Reason) int {
		return cmp.Or(judge.WorstFirst(a, b), cmp.Compare(a.Name, b.Name), view.LatestRequestFirst(a, b))
	})
	byPod := map[api.Key][]*messages.Reason{}
	for _, r := range observed {
		if !rule.IsProblem(r) || !slices.Contains(appFailures, r.Code) {
			continue
		}
		for _, e := range failedEndpoints(v, r) {
			if key := api.KeyOf(e.Pod); !slices.ContainsFunc(byPod[key], sameFinding(r)) {
				byPod[key] = append(byPod[key], r)
			}
		}
	}
	return byPod
}

// failingEndpoints follows a route's observations to the failing pod or nodes that explain them. Of those that
// several proxies report, it keeps the worst.
func failingEndpoints(v view.View, _ api.Object) (found []rule.Finding) {
	if !slices.Contains(graph.Routes, v.Reason.Resource) {
		return nil
	}
	for i, c := range v.Reason.Causes {
		switch endpoints := failedEndpoints(v, c); {
		case slices.ContainsFunc(v.Reason.Causes[:i], sameFinding(c)):
			found = append(found, rule.Supersede(c)...)
		case len(endpoints) == 0:
		case c.Code == catalog.BackendUnreachable:
			nodes := rule.FollowProblems(backendFailing, view.NodeKey(endpoints[0].Pod.Spec.NodeName), view.NodeKey(c.Node))
			found = append(found, rule.First(rule.OnlyIf(canDropTraffic, nodes))...)
		case c.Code == catalog.BackendRefused && checkSockets(v, endpoints[:1]).starting > 0:
			// Requests have failed, but that is expected to end without help.
			found = append(found, rule.Restate(c, &messages.Reason{State: rule.Waiting, Severity: rule.Warning})...)
		case c.Code == catalog.BackendRefused && allBetweenCrashes(v, endpoints):
			symptom := proto.CloneOf(c) // which follows the crash, and must not outrank it
			judge.Recovering(symptom)
			crash := rule.FollowProblems(backendFailing, api.KeyOf(endpoints[0].Pod))
			found = slices.Concat(found, rule.Supersede(c), crash, rule.Causes(rule.Measured, symptom))
		default:
			found = append(found, rule.FollowProblems(backendFailing, api.KeyOf(endpoints[0].Pod))...)
		}
	}
	return rule.First(found)
}

// requestEvidence adds the pod and its log to the failed requests of a route or a pod.
func requestEvidence(v view.View, o api.Object) (found []rule.Finding) {
	for _, c := range v.Reason.Causes {
		endpoints := failedEndpoints(v, c)
		if len(endpoints) == 0 || c.Code == catalog.BackendUnreachable {
			continue
		}
		p := endpoints[0].Pod
		found = append(found, rule.Continue(c, "%s", phrase.Incidental(" (pod %s)", p.Name))...)
		if own, ok := o.(*corev1.Pod); ok {
			p = own
		}
		serving := slices.IndexFunc(p.Spec.Containers, func(c corev1.Container) bool {
			return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.ContainerPort == endpoints[0].Port })
		})
		container := &p.Spec.Containers[max(serving, 0)] // the first, if none declares the port
		log := podlogs.Quote(v, p, container.Name, requestFailure(v, c, p.Name == endpoints[0].Pod.Name))
		found = append(found, quoteLog(v, c, log)...)
		container = containerSpec(p, cmp.Or(log.Container, container.Name))
		lines := log.Messages[container.Name]
		switch status := c.Details.Requests.Status; {
		case c.Code == catalog.BackendErrors:
			found = append(found, explainMistake(v, c, p, container, "", lines)...) // there is no start error
		case c.Code == catalog.RequestsRejected && (status == http.StatusForbidden || status == http.StatusNotFound):
			found = append(found, rule.Continue(c, "%s", hidingMount(p, container, lines))...)
		}
	}
	return found
}

// requestFailure returns the time of the last failed request. It returns that of all failures for another pod than
// the one that got this request, and for an app that does not respond, which may have logged nothing since the first.
func requestFailure(v view.View, observation *messages.Reason, gotLastRequest bool) podlogs.Failure {
	requests := observation.Details.Requests
	if requests.LastEnded == nil {
		return podlogs.Requests(time.Time{}, v.Now.Add(-view.RecentWindow), v.Now)
	}
	var began time.Time
	from := requests.LastStarted.AsTime()
	if observation.Since != nil {
		began = observation.Since.AsTime()
		if !gotLastRequest || observation.Code == catalog.BackendTimeout {
			from = began
		}
	}
	return podlogs.Requests(began, from, requests.LastEnded.AsTime())
}
