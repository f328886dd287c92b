package connection

import (
	"bytes"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
)

const (
	// leaderWait covers an election among servers on different continents.
	leaderWait       = 15 * time.Second
	leaderRetryDelay = 250 * time.Millisecond

	// causeNoLeader marks the Status of a request that had no effect, because the server reached no leader.
	causeNoLeader metav1.CauseType = "NoLeader"
	maxStatusSize                  = 4 << 10
)

// electionTransport repeats the requests that a server rejects during an election.
type electionTransport struct {
	http.RoundTripper
	// gaveUp is shared by a command's requests, so that it does not wait for each object if quorum is lost.
	gaveUp *atomic.Bool
	// report is called when a request begins to wait.
	report func() (done func())
}

// RoundTrip implements [http.RoundTripper].
func (t electionTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx := r.Context()
	wait := leaderWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // the server's error says more than a timeout
	}
	canResend := r.Body == nil || r.GetBody != nil
	for began := time.Now(); ; {
		response, err := t.RoundTripper.RoundTrip(r)
		if err != nil || !canResend || !lacksLeader(response) {
			return response, err
		}
		if t.gaveUp.Load() || time.Since(began) >= wait {
			t.gaveUp.Store(true)
			return response, nil
		}
		if t.report != nil {
			defer t.report()()
			t.report = nil
		}
		select {
		case <-ctx.Done():
			return response, nil
		case <-time.After(leaderRetryDelay):
		}
		response.Body.Close()
		if r.Body != nil {
			r = r.Clone(ctx)
			if r.Body, err = r.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// lacksLeader reports whether response has the cause causeNoLeader. Its body remains readable.
func lacksLeader(response *http.Response) bool {
	if response.StatusCode != http.StatusServiceUnavailable {
		return false
	}
	head, _ := io.ReadAll(io.LimitReader(response.Body, maxStatusSize)) // the next read repeats an error
	response.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(head), response.Body), response.Body}
	status, _, err := scheme.Codecs.UniversalDeserializer().Decode(head, nil, nil)
	return err == nil && apierrors.HasStatusCause(apierrors.FromObject(status), causeNoLeader)
}
