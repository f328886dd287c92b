package connection

import (
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
)

// unavailableServer responds with status 503 until a time, and then echoes the request's body.
type unavailableServer struct {
	until time.Time
	body  string
}

func (s unavailableServer) RoundTrip(r *http.Request) (*http.Response, error) {
	if !time.Now().Before(s.until) {
		return &http.Response{StatusCode: http.StatusOK, Body: r.Body}, nil
	}
	_, err := io.Copy(io.Discard, r.Body)
	return &http.Response{StatusCode: http.StatusServiceUnavailable, Body: io.NopCloser(strings.NewReader(s.body))}, err
}

// Each case sends two requests, of which at most the first waits.
func TestRequestsWaitOutAnElection(t *testing.T) {
	const noLeader = `{"apiVersion":"v1","kind":"Status","details":{"causes":[{"reason":"NoLeader"}]}}`
	const otherStatus = `{"apiVersion":"v1","kind":"Status"}`
	page := strings.Repeat("x", 2*maxStatusSize)
	for name, c := range map[string]struct {
		rejection, want  string
		outage, wantWait time.Duration
	}{
		"an election":          {noLeader, "object", 8 * time.Second, 8 * time.Second},
		"a lost quorum":        {noLeader, noLeader, time.Hour, leaderWait},
		"another cause":        {otherStatus, otherStatus, time.Second, 0},
		"a proxied app's page": {page, page, time.Second, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var log strings.Builder
			client := http.Client{Transport: electionTransport{unavailableServer{began.Add(c.outage), c.rejection}, new(atomic.Bool), (&Agent{errOut: &log}).awaitLeader}}
			for range 2 {
				response, err := client.Post(socketURL, "text/plain", strings.NewReader("object"))
				must.Succeed(t, err)
				body, err := io.ReadAll(response.Body)
				must.Succeed(t, err)
				if waited := time.Since(began); string(body) != c.want || waited != c.wantWait {
					t.Errorf("%s: got %.80q after %s, want %.80q after %s", name, body, waited, c.want, c.wantWait)
				}
			}
			if reported := log.String() == "waiting for the servers to elect a leader (3s)\n"; reported != (c.wantWait > 0) {
				t.Errorf("%s: printed %q", name, &log)
			}
		})
	}
}
