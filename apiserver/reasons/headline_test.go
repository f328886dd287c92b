package reasons_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/rules"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
)

var sitePod = &messages.GetReason{Resource: "pods", Namespace: "team", Name: "web"}

// failingSite returns a site (outcome_test.go) whose pod has written log and responded with status 500.
func failingSite(log string) site {
	s, now := newSite(), time.Now()
	s.observer = rules.RouteObserver(func(context.Context) ([]outcome.Finding, error) {
		f := outcome.Finding{
			Kind: outcome.ServerError, Severity: outcome.Error, Status: 500, Failed: 9, Total: 9, Started: now, Ended: now,
			Backend: "team/web:80", Endpoint: s.app.Status.PodIP + ":8080", Requests: "GET /cart",
		}
		f.Route.Kind, f.Route.Namespace, f.Route.Name = "Ingress", "team", "web"
		return []outcome.Finding{f}, nil
	})
	for line := range strings.Lines(log) {
		s.log += now.Format(time.RFC3339Nano) + " " + line
	}
	return s
}

func TestTheHeadlineOfFailedRequests(t *testing.T) {
	const symptom = "path / failed: the app responds with status 500"
	for log, logged := range map[string]string{
		"Traceback (most recent call last):\n  File \"a.py\", line 1\n    env[k]\nKeyError: 'DB'": "KeyError: 'DB'",
		"panic: nil map\ngoroutine 1 [running]:\nmain.main()\n\t/a/main.go:5 +0x1":                "panic: nil map",
		"GET / 500":       "",
		"client 7 closed": "",
	} {
		r, err := failingSite(log).serve(t).GetReason(t.Context(), sitePod)
		if err != nil {
			t.Fatal(err)
		}
		want := symptom
		if logged != "" {
			want = logged + " (" + symptom + ")"
		}
		if got := rootcause.Headline(r); got != want {
			t.Errorf("got the headline %q, want %q", got, want)
		}
		if _, output, _ := rootcause.FoldOutput(rootcause.Of(r)); strings.Join(output, "\n") != logged {
			t.Errorf("got the folded log %q, want %q", output, logged)
		}
	}
}

// The last seconds before the deadline are reserved for actors, so a request with one second reads no log.
func TestAResponseWithoutTimeForLogsIsIncomplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := failingSite("ERROR no table").serve(t)
		for timeout, want := range map[time.Duration][]string{time.Minute: nil, time.Second: {string(view.GapLogs)}} {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			if r, err := s.GetReason(ctx, sitePod); err != nil || !slices.Equal(r.Gaps, want) {
				t.Errorf("within %s: got %v, %v; want the gaps %q", timeout, r, err, want)
			}
			if list, err := s.ListReasons(ctx, &messages.ListReasons{}); err != nil || !slices.Equal(list.Gaps, want) {
				t.Errorf("within %s: got the list %v, %v; want the gaps %q", timeout, list, err, want)
			}
			cancel()
		}
	})
}
