package rules

import (
	"context"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// RouteObserver converts the ingress proxy's findings about failed requests into observations for "troupe why". The
// endpoint, the request's times and the backend's Service must survive, because they lead to the pod and its log lines.
func TestRouteObservationsIdentifyTheFailedRequest(t *testing.T) {
	f := outcome.Finding{
		Route: table.Route{Kind: "Ingress", Namespace: "shop", Name: "site"}, Kind: outcome.ServerError, Status: 500, Failed: 3, Total: 4,
		Backend: "shop/web:80", Endpoint: "10.0.0.1:8080", Started: time.Unix(1, 0), Ended: time.Unix(2, 0),
	}
	all, err := RouteObserver(func(context.Context) ([]outcome.Finding, error) { return []outcome.Finding{f}, nil })(t.Context())
	if err != nil || len(all) != 1 {
		t.Fatalf("got %v, %v, want one observation", all, err)
	}
	details := all[0].Reason.Details
	if r := details.Requests; r.Endpoint != f.Endpoint || r.Status != 500 || r.LastStarted.Seconds != 1 || r.LastEnded.Seconds != 2 {
		t.Errorf("got the request %v, want that of %+v", r, f)
	}
	if related := details.Related; len(related) != 1 || related[0].Namespace != "shop" || related[0].Name != "web" {
		t.Errorf("got the related objects %v, want the Service shop/web", related)
	}
}
