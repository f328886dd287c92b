package server

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
)

// A client gives up after a minute without a response. That counts as an error of the route, except for long polling,
// event streams and WebSockets, where waiting is normal. A long poll has a word such as "poll" or "watch" in its URL,
// unless a browser loads it as a page. A gRPC call without a deadline counts as a stream.
func TestRequestsWithoutAResponseAreErrorsUnlessTheyMayWait(t *testing.T) {
	withDeadline := http.Header{"Content-Type": {"application/grpc"}, "Grpc-Timeout": {"5S"}}
	for _, c := range []struct {
		uri, upgrade string
		header       http.Header
		errors       uint64
	}{
		{uri: "/cart", errors: 1},
		{uri: "/socket.io/?transport=polling"},
		{uri: "/polls/", header: http.Header{"Accept": {"text/html,application/xhtml+xml,*/*;q=0.8"}}, errors: 1},
		{uri: "/news", header: http.Header{"Accept": {"text/event-stream"}}},
		{uri: "/shop.Cart/Get", header: withDeadline, errors: 1},
		{uri: "/shop.Cart/Watch", header: withDeadline},
		{uri: "/shop.Cart/Follow", header: http.Header{"Content-Type": {"application/grpc"}}},
		{uri: "/chat", upgrade: "websocket"},
	} {
		r := httptest.NewRequest(http.MethodGet, c.uri, nil)
		r.Header = c.header
		r.ProtoMajor = 2
		x := exchange{w: httptest.NewRecorder(), r: r, requested: targetOf(r.URL), upgrade: c.upgrade, start: time.Now().Add(-time.Minute), endpoint: new(endpoint)}
		x.selectRule(new(snapshot), &rule{stats: new(routeStats), history: new(outcome.History)})
		// The status is 499, as in nginx. Statuses counts the classes 1xx to 5xx, so index 3 is 4xx.
		x.record(statusClientClosed)
		if got := x.rule.stats.counters.total; got.Errors() != c.errors || got.Statuses != [5]uint64{3: 1} {
			t.Errorf("%s: got %+v, want one 4xx and %d errors", c.uri, got, c.errors)
		}
	}
}
