package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// This file delivers the request of a forward authentication filter to its server: to a Service's backend,
// through one of this proxy's own rules, or to an external address. Throughout, x is the client's exchange and
// sub is the one with the authentication server.

const (
	maxAuthBody = 256 << 10
	// ownNameTTL is how long the proxy remembers that a name leads to the ingress.
	ownNameTTL = 30 * time.Second
)

// send returns the authentication server's response. It runs an exchange of its own, so retries,
// draining and loop detection work as for a client's request.
func (a *forwardAuth) send(x *exchange, r *http.Request) (response *recorder, err error) {
	response = &recorder{header: http.Header{}, memory: x.memory, keepsRefusal: a.Relay}
	sub := &exchange{
		listener: x.listener, w: response, r: r, peer: x.peer, client: x.client, start: x.start, regexpBudget: x.regexpBudget,
		host: normalizeHost(r.Host), requested: targetOf(r.URL), subrequest: true, memory: x.memory,
	}
	sub.client.secure = true // the request does not leave the proxy, so it needs no redirect to HTTPS
	defer func() {
		sub.leaveEndpoint()
		if failure := recover(); failure != nil && failure != http.ErrAbortHandler {
			panic(failure) // a bug, which the client's exchange logs
		}
		x.regexpBudget = sub.regexpBudget
		err = sub.err
	}()
	if a.Server.Backend != "" {
		ref := table.BackendRef{Name: a.Server.Backend, Weight: 1}
		if a.Server.TLS {
			ref.Protocol = table.HTTP1TLS
		}
		sub.selectRule(x.table, adHocRule(ref))
		sub.forward()
	} else if found := a.findRule(x, sub); found != nil && a.isLocal(x, sub, found) {
		sub.selectRule(x.table, found)
		sub.serveAuthRule(a.namespaces(x))
	} else {
		sub.selectRule(x.table, adHocRule())
		a.sendByName(x, sub, found)
	}
	return response, nil // the deferred function sets err
}

func adHocRule(backends ...table.BackendRef) *rule {
	return &rule{Rule: table.Rule{Backends: backends, Timeouts: defaultTimeouts}, weight: 1, stats: new(routeStats)}
}

// findRule returns the proxy's rule for the server's URL, or nil.
func (a *forwardAuth) findRule(x, sub *exchange) *rule {
	port := uint16(80)
	if a.Server.TLS {
		port = 443
		sub.r.TLS = new(tls.ConnectionState) // so that HTTP-only rules do not match
	}
	if p := sub.r.URL.Port(); p != "" && p != fmt.Sprint(port) {
		return nil
	}
	found := x.table.route(x.table.scopes(x.listener.port, x.peer.local), sub)
	if found == nil || found.isDefaultBackend() || sub.regexpBudget.Exhausted() {
		return nil
	}
	return found
}

// namespaces returns the namespaces whose rules may decide about x.
func (a *forwardAuth) namespaces(x *exchange) []string {
	own := x.table.chains[x.rule.Chain]
	return append([]string{own.namespace, a.namespace}, own.ssoNamespaces...)
}

// serveAuthRule serves a request to an authentication server, if the rule is of one of the namespaces.
func (x *exchange) serveAuthRule(namespaces []string) {
	if namespace := x.rule.Route.Namespace; !slices.Contains(namespaces, namespace) {
		x.err = fmt.Errorf("%s is served by the namespace %s, which is not in the annotation troupe.sh/sso-namespaces of the protected Ingress or its IngressClass", x.host, namespace)
		x.respond(http.StatusInternalServerError)
		return
	}
	x.serveRule()
}

// isLocal reports whether a rule gets the request, wherever the server's name leads. Any namespace can
// claim an unused host or add a rule without one, and must not thereby replace a server.
func (a *forwardAuth) isLocal(x, sub *exchange, found *rule) bool {
	if found.Route.Namespace == a.namespace {
		return found.isForExactHost(sub.host) || sub.host == x.host
	}
	bothNameHost := x.rule.Route.Host != "" && found.Route.Host != ""
	return sub.host == x.host && x.rule.Route.Namespace == a.namespace && bothNameHost // the two namespaces share the host
}

// isForExactHost reports whether a rule is for exactly host. A catch-all rule must not answer for an
// authentication server whose Ingress is missing.
func (u *rule) isForExactHost(host string) bool { return u.Route.Host == host && !u.isDefaultBackend() }

func (u *rule) isDefaultBackend() bool { return u.Route.Kind == "Ingress" && u.Route.Path == "" }

// sendByName sends the request to where DNS leads. found, which may be nil, serves it if that is the ingress.
func (a *forwardAuth) sendByName(x, sub *exchange, found *rule) {
	sub.table.markAuthRequest(sub.r.Header, a.namespaces(x))
	switch {
	case a.Server.Host == "": // the client chose the host, so it is not contacted; fails below
	case !a.Server.External:
		sub.err = fmt.Errorf("the NetworkPolicies of the namespace %s do not allow connections to the internet", a.namespace)
		return
	case a.sendExternal(x.tenant, sub):
		return
	case found != nil && found.isForExactHost(sub.host):
		sub.selectRule(sub.table, found)
		sub.serveAuthRule(a.namespaces(x))
		return
	}
	sub.err = fmt.Errorf("no Ingress serves %s%s", sub.host, sub.target.rawPath)
}

// sendExternal returns false, and sends nothing, if the server's name leads to the ingress.
func (a *forwardAuth) sendExternal(t *tenant, sub *exchange) bool {
	if until := a.leadsToIngressUntil.Load(); until != nil && sub.start.Before(*until) {
		return false
	}
	transport := t.externalTransport(sub.listener.server, a.Server.SkipVerify)
	response, err := sub.meteredRoundTrip(func(ctx context.Context) (*http.Response, error) { return transport.RoundTrip(sub.r.WithContext(ctx)) })
	if errors.Is(err, errOwnIngress) {
		a.leadsToIngressUntil.Store(new(sub.start.Add(ownNameTTL)))
		return false
	}
	sub.err = err
	if err == nil {
		sub.relay(response)
	}
	return true
}

// recorder keeps the response to a subrequest. It discards a body that the client will not get.
type recorder struct {
	header http.Header
	status int
	body   [][]byte // in parts, because a growing slice would occupy more than is counted
	size   int      // of a refusal's body

	keepsRefusal bool
	memory       *holding
}

// Header implements [http.ResponseWriter].
func (r *recorder) Header() http.Header { return r.header }

// WriteHeader implements [http.ResponseWriter].
func (r *recorder) WriteHeader(status int) { r.status = status }

// Flush implements [http.Flusher].
func (r *recorder) Flush() {}

// Write implements [http.ResponseWriter].
func (r *recorder) Write(p []byte) (int, error) {
	if r.status/100 == 2 {
		return len(p), nil
	}
	r.size += len(p)
	if r.size > maxAuthBody {
		return 0, errors.New("the server's response exceeds 256 KiB")
	}
	if r.keepsRefusal {
		const partBytes = 64 // the overhead of a part, however short it is
		if err := r.memory.add(len(p) + partBytes); err != nil {
			return 0, err
		}
		r.body = append(r.body, slices.Clone(p))
	}
	return len(p), nil
}
