package server

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// This file describes failed requests for the diagnosis of broken routes (findings.go). It also covers
// "unrouted" requests, which match a host but none of its rules.

const (
	maxSampledPath     = 200 // bytes
	maxUnroutedObjects = 10  // of one host
)

var sampledMethods = []string{http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodOptions}

// sampledMethod returns the value for [outcome.Sample.Method].
func (x *exchange) sampledMethod() uint8 {
	switch {
	case x.upgrade != "" && strings.EqualFold(x.upgrade, "websocket"):
		return outcome.WebSocket
	case x.r.Method == http.MethodOptions && x.r.Header.Get("Access-Control-Request-Method") != "":
		return outcome.Preflight
	}
	if _, isAsset := x.assetType(); isAsset && x.status != http.StatusNotModified { // a 304 does not show that the content type is right
		return outcome.Asset
	}
	return uint8(slices.Index(sampledMethods, x.r.Method) + 1) // 0 for any other method
}

// failedForClient reports whether the client did not get what it requested, even if the rule works.
func (x *exchange) failedForClient(kind outcome.Kind) bool {
	switch {
	case kind != outcome.Success, x.status >= http.StatusBadRequest, x.wrongAssetType() != "":
		return true
	case x.upgrade != "":
		return x.status != http.StatusSwitchingProtocols && x.sampledMethod() == outcome.WebSocket
	}
	isPreflight := x.r.Method == http.MethodOptions && x.sampledMethod() == outcome.Preflight
	if !isPreflight {
		return false
	}
	return x.status >= http.StatusMultipleChoices || x.w.Header().Get("Access-Control-Allow-Origin") == ""
}

// deniedByFilter reports whether a filter has rejected credentials, or a preflight, which never has any.
func (x *exchange) deniedByFilter() bool {
	deniedByProxy := x.endpoint == nil && (x.status == http.StatusUnauthorized || x.status == http.StatusForbidden)
	return deniedByProxy && (x.r.Header.Get("Authorization") != "" || x.sampledMethod() == outcome.Preflight)
}

// isBrokenPage reports whether a request that used to work has got status 5xx.
func (x *exchange) isBrokenPage(s outcome.Sample) bool {
	return x.status >= http.StatusInternalServerError && x.rule != nil && x.rule.history.UsedToWork(s)
}

// describeFailure adds a failed request to s. It omits queries, which can hold secrets.
func (x *exchange) describeFailure(s *outcome.Sample, rulePath string) {
	path := x.requested.path[:min(len(x.requested.path), maxSampledPath)]
	method := x.r.Method
	s.HTML = strings.HasPrefix(x.w.Header().Get("Content-Type"), "text/html")
	s.Noise = outcome.IsNoise(strings.TrimPrefix(path, strings.TrimRight(rulePath, "/")))
	if s.Noise && !x.isBrokenPage(*s) { // some sites do have /wp-login.php
		return
	}
	if s.Method == outcome.WebSocket {
		method = "WebSocket"
	}
	result := strconv.Itoa(int(s.Status))
	if s.Kind == outcome.Abandoned {
		result = outcome.NoResponse
	}
	if s.Status/100 == 3 {
		if to, err := url.Parse(x.w.Header().Get("Location")); err == nil {
			result += " to " + (&url.URL{Scheme: to.Scheme, Host: to.Host, Path: to.Path}).String()
		}
	}
	if refused := x.wrongAssetType(); refused != "" {
		result += " as " + refused
	}
	s.Request = outcome.Describe(method, path, result)
	// WebSockets and preflights count as requests of a web page, as does one with a Referer on this host.
	s.FromPage = s.Method >= outcome.WebSocket || strings.Contains(x.r.Referer(), "//"+x.r.Host+"/")
}

// isFallback reports whether u only ends the search among the routes of a Gateway's listener.
func (u *rule) isFallback() bool { return u.Status == http.StatusNotFound && u.Route.Kind == "Gateway" }

// recordUnrouted adds a request that matches no rule to the history of its host.
func (x *exchange) recordUnrouted(routes *snapshot) {
	for h := range routes.matchingHosts(routes.scopes(x.listener.port, x.peer.local), x.host) {
		if len(h.rules) == 0 && !h.named {
			continue // the catch-all host matches every name, and counts only if it has rules
		}
		s := x.sample()
		s.Kind = outcome.Unrouted
		s.Status = http.StatusNotFound
		x.describeFailure(&s, "")
		h.unrouted.Add(s)
		return // only the most specific host gets the sample
	}
}

// diagnoseUnrouted returns the findings about requests that match no rule of h.
func (h *host) diagnoseUnrouted() []outcome.Finding {
	keepAll := func(outcome.Sample) bool { return true }
	f, _ := h.unrouted.Judge(table.Route{Path: "/"}, h.named, time.Now(), keepAll) // findingPerObject sets the route
	if f == nil {
		return nil
	}
	if slices.ContainsFunc(h.rules, func(r *rule) bool { return r.history.HasServed() || r.Redirect != nil }) {
		f.Severity = outcome.Info // the site works
	}
	f.OnlyExact = !slices.ContainsFunc(h.rules, func(r *rule) bool { return !r.isFallback() && r.Match.PathType != table.PathExact })
	return h.findingPerObject(*f)
}

// findingPerObject returns a copy of f for each object with a rule for h. If several namespaces share
// h, it returns none, because the traffic could be meant for any of them.
func (h *host) findingPerObject(f outcome.Finding) (all []outcome.Finding) {
	for _, r := range h.rules {
		if r.isFallback() {
			continue
		}
		if r.Route.Namespace != h.rules[0].Route.Namespace {
			return nil
		}
		if len(all) < maxUnroutedObjects && !slices.ContainsFunc(all, func(o outcome.Finding) bool { return o.Route.Kind == r.Route.Kind && o.Route.Name == r.Route.Name }) {
			f.Route = r.Route
			all = append(all, f)
		}
	}
	return all
}

// isInternal reports whether a redirect to another host or port can be followed only inside the cluster or the pod.
func (x *exchange) isInternal(to *url.URL) bool {
	if x.endpoint == nil || to.Scheme != "http" && to.Scheme != "https" {
		return false
	}
	app := x.endpoint.spec.Address
	name := strings.ToLower(to.Hostname())
	if name == strings.Trim(x.host, "[]") { // the right host, but possibly with the pod's own port
		standard := to.Scheme == "http" && app.Port() == 80 || to.Scheme == "https" && app.Port() == 443
		return !standard && to.Port() == strconv.Itoa(int(app.Port()))
	}
	if strings.HasSuffix(name, ".svc") || strings.HasSuffix(name, ".cluster.local") || !strings.ContainsAny(name, ".:") {
		return true
	}
	ip, err := netip.ParseAddr(name)
	return err == nil && (ip.IsLoopback() || ip.IsUnspecified() || ip == app.Addr())
}
