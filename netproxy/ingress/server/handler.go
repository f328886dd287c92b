package server

import (
	"io"
	"log/slog"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/troupe-sh/troupe/internal/pattern"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	challengePath = "/.well-known/acme-challenge/"
	// statusClientClosed is logged and counted when the client left before the response, as in nginx.
	statusClientClosed = 499
	// matchBudget bounds the work of all regular expressions for one request.
	matchBudget pattern.Budget = 4 << 20
)

// exchange is one request and its response.
type exchange struct {
	listener     *listener
	w            http.ResponseWriter
	r            *http.Request
	peer         *peer  // the other end of the connection
	client       client // the request's origin, which differs from peer behind a trusted proxy
	start        time.Time
	host         string         // normalized
	requested    target         // the path and query before any rewrite
	regexpBudget pattern.Budget // what is left of matchBudget
	subrequest   bool           // to an authentication server
	prepared     bool           // the request's headers have become those for a backend
	upgrade      string         // the protocol that the client wants to switch to

	proxyCredentials []string // the client's Proxy-Authorization, which only an authentication server gets

	routing

	memory    *holding // ownMemory, or for a subrequest that of the client's exchange
	ownMemory holding

	body     *requestBody // nil if the request has none
	endpoint *endpoint    // of the last attempt
	inFlight bool         // the request counts against a drain of endpoint
	status   int
	sent     int64        // bytes of the response's body
	err      error        // of the exchange with the backend
	refusal  outcome.Kind // why a filter responded
}

// routing is what a rule and its filters have made of a request.
type routing struct {
	rule   *rule
	table  *snapshot // the version of the route table that has the rule
	tenant *tenant   // the resource limits of the filters' namespace; nil if the rule has no filters

	target      target // the path and query for the backend
	header      http.Header
	backendHost string
	maxBody     int64 // 0: no limit

	onResponse []func(http.Header) // run in reverse order
	compress   *table.Compress
}

// ServeHTTP implements [http.Handler].
func (l *listener) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	x := exchange{listener: l, w: w, r: r, peer: peerOf(r), start: time.Now(), host: normalizeHost(r.Host), requested: targetOf(r.URL), regexpBudget: matchBudget}
	routes := l.server.snapshot.Load()
	x.client = routes.clientOf(r, x.peer)
	defer x.finish(routes)
	if r.ContentLength != 0 {
		x.body = newRequestBody(w, r, l.server.config.Limits.Stall)
	}
	switch {
	case r.Method == http.MethodConnect:
		x.respond(http.StatusMethodNotAllowed)
	case !strings.HasPrefix(x.requested.path, "/"), !httpguts.ValidHostHeader(r.Host): // the host goes into headers
		x.respond(http.StatusBadRequest)
	case r.URL.Opaque != "", r.Host == "" && r.ProtoAtLeast(1, 1):
		x.respond(http.StatusBadRequest)
	case x.answerChallenge(routes): // it has responded
	case routes.looped(r.Header):
		x.respond(http.StatusLoopDetected)
	default:
		x.dispatch(routes)
	}
}

// dispatch serves the request by a snapshot's rule. It is called again with a newer snapshot if the rule's backend
// has no endpoint, because an update may have moved the route.
func (x *exchange) dispatch(routes *snapshot) {
	found := routes.route(routes.scopes(x.listener.port, x.peer.local), x)
	x.routing = routing{} // forget an earlier dispatch
	if !x.withinBudget() {
		return
	}
	// An auth request is the ingress's own request to an authentication server, which has come back to the ingress.
	// If that server's Ingress is missing, a catch-all rule must not answer in its place and so admit the client.
	if found == nil || routes.isAuthRequest(x.r.Header) && !found.isForExactHost(x.host) {
		x.listener.server.unmatched.Add(1)
		if found == nil {
			x.recordUnrouted(routes)
		}
		x.respond(http.StatusNotFound)
		return
	}
	if !x.prepared {
		x.upgrade = x.prepareHeaders()
		x.prepared = true
	}
	x.selectRule(routes, found)
	x.serveCounted()
}

func (x *exchange) serveSelected() {
	if x.table.isAuthRequest(x.r.Header) {
		x.serveAuthRule(strings.Fields(x.r.Header.Get(authNamespacesHeader)))
	} else {
		x.serveRule()
	}
}

// selectRule resets x.routing for r. Filters work on a copy of the headers, because the request may be dispatched again.
func (x *exchange) selectRule(routes *snapshot, r *rule) {
	x.routing = routing{rule: r, table: routes, target: x.requested, header: x.r.Header, backendHost: x.r.Host}
	if r.Chain != "" {
		x.header = x.header.Clone()
	}
}

// finish releases what the exchange holds, and logs it. It must be deferred directly.
func (x *exchange) finish(routes *snapshot) {
	x.leaveEndpoint()
	if x.body != nil {
		x.body.detach()
	}
	if routes.settings.AccessLog || x.rule != nil && x.rule.AccessLog {
		x.log()
	}
	if failure := recover(); failure != nil {
		if failure != http.ErrAbortHandler {
			x.listener.server.config.Log.Error("a request panicked", slog.Any("error", failure), slog.String("stack", string(debug.Stack())))
		}
		panic(http.ErrAbortHandler) // net/http has no other way to abort a response
	}
}

// answerChallenge answers a pending ACME challenge. Other tokens are left to the routes,
// because they may belong to another issuer.
func (x *exchange) answerChallenge(routes *snapshot) bool {
	token, ok := strings.CutPrefix(x.requested.path, challengePath)
	if !ok || routes.challenges[token] == "" {
		return false
	}
	x.w.Header().Set("Content-Type", "text/plain")
	x.writeHeader(http.StatusOK)
	_, _ = io.WriteString(x.w, routes.challenges[token]) // the client may have left
	return true
}

func (x *exchange) serveRule() {
	switch matched := x.rule; {
	// Another issuer's HTTP-01 challenge must be answered before the host has a certificate.
	case matched.RequireHTTPS && !x.client.secure && !strings.HasPrefix(x.target.path, challengePath):
		x.redirect(&table.Redirect{Status: http.StatusPermanentRedirect, Scheme: "https"})
	case matched.Chain != "" && !x.runChain(matched.Chain), !x.limitBody(matched.MaxBodyBytes): // they have responded
	case matched.Status != 0:
		x.respond(matched.Status)
	case matched.Redirect != nil:
		x.redirect(matched.Redirect)
	default:
		x.forward()
	}
}

// limitBody lowers the limit on the request's body, unless limit is 0. It responds and returns
// false if the body is known to be longer.
func (x *exchange) limitBody(limit int64) bool {
	if limit > 0 && (x.maxBody == 0 || limit < x.maxBody) {
		x.maxBody = limit
	}
	if x.maxBody != 0 && x.r.ContentLength > x.maxBody {
		return x.refuse(http.StatusRequestEntityTooLarge)
	}
	return true
}

// withinBudget responds and returns false if a regular expression could not be evaluated.
func (x *exchange) withinBudget() bool {
	if x.regexpBudget.Exhausted() {
		return x.refuse(http.StatusRequestURITooLong)
	}
	return true
}

// refuse responds with status and returns false, which is how a filter reports that it has responded.
func (x *exchange) refuse(status int) bool {
	x.respond(status)
	return false
}

// respond sends a response of the proxy's own.
func (x *exchange) respond(status int) {
	if status == statusClientClosed {
		x.record(status)
		panic(http.ErrAbortHandler) // the status is only for logs and metrics
	}
	x.w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	x.writeHeader(status)
	n, _ := io.WriteString(x.w, http.StatusText(status)+"\n") // the client may have left
	x.sent = int64(n)
}

func (x *exchange) writeHeader(status int) {
	x.filterResponse(x.w.Header())

	// On HTTP/1, the rest of an unread body would be taken for the next request. Closing the
	// connection also keeps net/http from consuming a body that the backend is still reading.
	// net/http hides a Content-Length beside Transfer-Encoding, and Transfer-Encoding on HTTP/1.0, so
	// a proxy in front may disagree about where such a request ends.
	uncertainEnd := len(x.r.TransferEncoding) > 0 || !x.r.ProtoAtLeast(1, 1)
	hasHTTP1Body := x.r.ProtoMajor == 1 && x.body != nil
	if x.listener.closed.Load() || uncertainEnd || hasHTTP1Body && !x.body.complete() {
		x.w.Header().Set("Connection", "close")
	}
	x.record(status)
	x.w.WriteHeader(status)
}

func (x *exchange) filterResponse(h http.Header) {
	for _, change := range slices.Backward(x.onResponse) {
		change(h)
	}
}

func (x *exchange) record(status int) {
	x.status = status
	if x.rule != nil {
		latency := time.Since(x.start)
		x.rule.stats.observe(status, x.start, latency)
		x.recordOutcome(latency)
	}
}
