package rules

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
)

// The ingress proxy classifies its failed requests into findings. This file words them for "troupe why".

var routeResources = map[string]string{"Ingress": ingressapi.Ingresses, gatewayapi.HTTPRoute: gatewayapi.HTTPRoutes, gatewayapi.GRPCRoute: gatewayapi.GRPCRoutes}

// RouteObserver reports the findings of this node's ingress proxy: the worst few of each Ingress and route.
func RouteObserver(findings func(context.Context) ([]outcome.Finding, error)) func(context.Context) ([]*messages.Observation, error) {
	return func(ctx context.Context) (all []*messages.Observation, _ error) {
		found, err := findings(ctx)
		slices.SortFunc(found, func(a, b outcome.Finding) int {
			return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(a.Route.Host, b.Route.Host), cmp.Compare(a.Route.Path, b.Route.Path))
		})
		perObject := map[api.Key]int{}
		for _, f := range found {
			key := api.Key{Resource: routeResources[f.Route.Kind], Namespace: f.Route.Namespace, Name: f.Route.Name}
			perObject[key]++
			if key.Resource != "" && perObject[key] <= reconcile.Named {
				r := explainFinding(f)
				r.Details = findingDetails(f)
				all = append(all, why.Observation(key, "", r))
			}
		}
		return all, err
	}
}

func findingDetails(f outcome.Finding) *messages.ReasonDetails {
	requests := &messages.FailedRequests{Endpoint: f.Endpoint, Failed: int64(f.Failed), Total: int64(f.Total)}
	if f.Kind != outcome.Abandoned {
		requests.Status = int32(f.Status)
	}
	if !f.Ended.IsZero() {
		requests.LastStarted = timestamppb.New(f.Started)
		requests.LastEnded = timestamppb.New(f.Ended)
	}
	details := &messages.ReasonDetails{Requests: requests}
	if f.Backend != "" {
		service, _ := gateway.ParseBackend(f.Backend)
		details.Related = []*messages.RelatedObject{{Resource: service.Resource, Namespace: service.Namespace, Name: service.Name}}
	}
	return details
}

func explainFinding(f outcome.Finding) *messages.Reason {
	code, cause := findingCause(f)
	if f.Requests != "" {
		cause = phrase.Format("%s%s", cause, failedRequests(f))
	}
	var count phrase.Text
	switch {
	case f.Kind == outcome.Unrouted:
		return why.Of("host "+cmp.Or(f.Route.Host, "*"), why.Waiting(code, "got %s that no rule matches (status 404): %s", why.Count(f.Failed, "request"), cause))
	case f.Kind == outcome.CertificateRejected:
		return why.Of("host "+cmp.Or(f.Route.Host, "*"), why.Waiting(code, "had its last %d TLS handshakes aborted by clients: %s", f.Failed, cause))
	case f.Kind == outcome.Refused || f.Kind == outcome.Unreachable:
		count = phrase.Format("cannot connect to %d of %s", f.Failed, why.Count(f.Total, "endpoint"))
	case f.OnePath:
		count = phrase.Format("failed for %sone URL", phrase.Incidental("the last %d requests to ", f.Failed))
	case f.Total == 1:
		count = phrase.Format("failed%s", phrase.Incidental(" for the last request"))
	default:
		count = phrase.Format("failed%s", phrase.Incidental(" for %d of the last %d requests", f.Failed, f.Total))
	}
	r := why.Stuck(code, "%s: %s", count, cause)
	switch f.Severity {
	case outcome.Info:
		why.SetState(r, rule.Waiting, code)
	case outcome.Warning:
		why.Warn(r)
	}
	return why.Of(fmt.Sprintf("path %s%.200s", f.Route.Host, cmp.Or(f.Route.Path, "/")), why.Since(r, f.Since, time.Time{}))
}

// failedRequests ends a sentence with the requests of f. A path can contain a token, so it is authorized like a log.
func failedRequests(f outcome.Finding) phrase.Text {
	requests := phrase.Output("; requests: " + f.Requests)
	if !f.OnePath { // the examples change with the traffic
		return phrase.Incidental("%s", requests)
	}
	part := requests.Parts()[0]
	part.Fallback = `; "troupe why" shows the URL to users who can read logs`
	return phrase.FromParts(part)
}

// findingCause returns the code and the text for f. Only readers of the Service see the endpoint.
func findingCause(f outcome.Finding) (why.Code, phrase.Text) {
	service, _ := gateway.ParseBackend(f.Backend)
	app := phrase.Format("the app%s", phrase.Incidental(" at %s", phrase.About(service, f.Endpoint, "an endpoint")))
	if f.Endpoint == "" {
		app = phrase.Plain("the rule's authentication")
	}
	// setting names what to configure: an annotation for an Ingress, or ofRoute for a Gateway API route.
	setting := func(annotation, ofRoute string) string {
		if f.Route.Kind == "Ingress" {
			return "the annotation " + ingressapi.NginxPrefix + annotation
		}
		return ofRoute
	}
	protocol := func(annotation, appProtocol string) string {
		return setting("backend-protocol to "+annotation, "the Service port's appProtocol to "+appProtocol)
	}
	switch f.Kind {
	case outcome.Refused:
		return catalog.BackendRefused, phrase.Format("%s refuses connections; check that it runs and listens on that address and port", app)
	case outcome.Unreachable:
		return catalog.BackendUnreachable, phrase.Format("connections to %s time out or have no route; check the address, NetworkPolicies and firewalls", app)
	case outcome.Reset:
		return catalog.BackendReset, phrase.Format("%s closed the connection without a valid response (status 502); check which protocol that port serves", app)
	case outcome.Timeout:
		return catalog.BackendTimeout, phrase.Format("%s did not respond in time (status 504); find what it waits for, or raise %s", app, setting("proxy-read-timeout", "the rule's timeouts"))
	case outcome.Abandoned:
		return catalog.BackendTimeout, phrase.Format("%s does not respond, so clients wait or give up", app)
	case outcome.WantsTLS:
		return catalog.ProtocolMismatch, phrase.Format("%s expects TLS and gets plain HTTP; set %s", app, protocol("HTTPS", "https"))
	case outcome.WantsPlainText:
		return catalog.ProtocolMismatch, phrase.Format("%s does not accept TLS; set %s", app, protocol("HTTP", "http"))
	case outcome.WantsHTTP2:
		return catalog.ProtocolMismatch, phrase.Format("%s expects gRPC or HTTP/2 and gets HTTP/1.1; set %s", app, protocol("GRPC", "kubernetes.io/h2c"))
	case outcome.WantsHTTP1:
		return catalog.ProtocolMismatch, phrase.Format("%s does not accept gRPC or HTTP/2; use another port, or set %s", app, protocol("HTTP or HTTPS", "http or https"))
	case outcome.AuthFailed:
		return catalog.AuthServerFailing, phrase.Plain("the authentication server is unreachable, or responds with a status other than 2xx, 401 or 403; check its URL and its log")
	case outcome.RedirectLoop:
		if f.Endpoint == "" {
			return catalog.RedirectLoop, phrase.Plain("the rule redirects to the requested URL, in a loop; change the redirect's target, or limit it to plain HTTP")
		}
		return catalog.RedirectLoop, phrase.Format("%s redirects to the requested URL, in a loop; make it trust X-Forwarded-Proto or turn off its redirect to HTTPS, and check path rewrites", app)
	case outcome.UnroutedRedirect:
		return catalog.RedirectNotRouted, phrase.Format("%s redirects to a path that no rule serves; configure the app's base path, or add a rule", app)
	case outcome.InternalRedirect:
		return catalog.RedirectNotReachable, phrase.Format("%s redirects to an internal address or to its container port, which clients cannot reach; configure its public URL, or make its redirects relative", app)
	case outcome.CertificateRejected:
		return catalog.CertificateRejected, phrase.Plain("they seem to reject its certificate; if that is valid for the host, tls.crt probably lacks an intermediate certificate, or they do not trust the CA: append the chain, or give them the CA")
	case outcome.Unrouted:
		if f.OnlyExact {
			return catalog.RequestsNotRouted, phrase.Plain("all of its rules have the path type Exact, which matches no path below them; use a prefix, or add rules")
		}
		return catalog.RequestsNotRouted, phrase.Plain("if an app under a prefix links to paths outside it, configure its base path; otherwise add a rule, or check the rules' paths and path types")
	case outcome.Declined:
		return catalog.SomeRequestsFail, phrase.Format("%s responds with status %d%s", app, f.Status, requestAdvice(f, setting("enable-cors", "a filter")))
	case outcome.TooLarge:
		return catalog.BodyTooLarge, phrase.Format("the request's body is too large (status 413); raise %s", setting("proxy-body-size, or the limit of a Middleware or the app", "the app's limit"))
	case outcome.RateLimited:
		return catalog.RateLimited, phrase.Format("clients exceed the rate limit (status %d); if they are legitimate, raise the limit", f.Status)
	case outcome.Denied:
		return catalog.SourceDenied, phrase.Format("the client's address is outside the allowed source ranges (status %d); if that is not intended, check the ranges and --ingress-trusted-proxies, and a Middleware's ipStrategy", f.Status)
	case outcome.Rejected:
		return catalog.RequestsRejected, phrase.Format("%s responds with status %d; %s", app, f.Status, rejectionAdvice(f, setting("rewrite-target", "a URLRewrite filter")))
	}
	return catalog.BackendErrors, phrase.Format("%s responds with status %d", app, f.Status)
}

func rejectionAdvice(f outcome.Finding, rewrite string) string {
	switch {
	case f.Status == http.StatusForbidden:
		return "if that is not intended, check its allowed hosts, access rules and files"
	case f.Status == http.StatusUnauthorized:
		return "it rejects the clients' credentials"
	case f.Status == http.StatusBadRequest, f.Status == http.StatusMisdirectedRequest:
		return "check that it allows this host name and trusts the proxy"
	case f.Status != http.StatusNotFound:
		return "check that it is the right backend for these requests"
	case f.Rewritten:
		return "check that it serves the rewritten path"
	case len(f.Route.Path) > 1:
		return "it gets the path with its prefix, so configure its base path, or remove the prefix with " + rewrite
	}
	return "if that is not intended, check that it is the right backend and has content for this host"
}
