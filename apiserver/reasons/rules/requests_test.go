package rules

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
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

func TestANotificationTellsHowToFindTheFailingURL(t *testing.T) {
	f := outcome.Finding{Kind: outcome.ServerError, Status: 500, Endpoint: "10.0.0.1:80", OnePath: true, Requests: "POST /login (500)"}
	ingress := api.Key{Resource: routeResources["Ingress"], Namespace: "shop", Name: "site"}
	for purpose, want := range map[view.Purpose]string{
		view.Single:     "status 500; requests: POST /login (500)",
		view.Background: `status 500; "troupe why" shows the URL to users who can read logs`,
	} {
		v := view.New(view.Request{Purpose: purpose, Cache: view.NewCache()}, journal.NewState(api.Decode), nil, rights.Unrestricted())
		r := explainFinding(f)
		masking.Reason(v, r, ingress)
		v.Authorize(r, ingress)
		if got := rootcause.Headline(r); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want it to end with %q", got, want)
		}
	}
}
