package e2e

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
)

const (
	trafficClients  = 3
	requestInterval = 5 * time.Millisecond
	maxRequests     = 50_000 // per client
)

// Traffic sends requests to a Service in the background, each on a new connection.
type Traffic struct {
	cancel  context.CancelFunc
	clients sync.WaitGroup

	mu        sync.Mutex
	responses map[string]int // by pod name
	failures  []error
}

// StartTraffic sends requests from the host until [Traffic.StopAndCheck] or the end of the test.
func StartTraffic(t *testing.T, h *lab.Host, url string) *Traffic {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := &Traffic{cancel: cancel, responses: map[string]int{}}
	t.Cleanup(r.stop)
	for range trafficClients {
		r.clients.Go(func() { r.send(ctx, h, url) })
	}
	return r
}

func (r *Traffic) send(ctx context.Context, h *lab.Host, url string) {
	tick := time.NewTicker(requestInterval)
	defer tick.Stop()
	for range maxRequests {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		pod, err := Backend(h, url)
		r.mu.Lock()
		if err != nil {
			r.failures = append(r.failures, fmt.Errorf("%s: %w", time.Now().Format(time.StampMilli), err))
		} else {
			r.responses[pod]++
		}
		r.mu.Unlock()
	}
}

func (r *Traffic) stop() {
	r.cancel()
	r.clients.Wait()
}

// Responses returns the number of responses so far, by pod name.
func (r *Traffic) Responses() map[string]int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.responses)
}

func (r *Traffic) total() (n int) {
	for _, responses := range r.Responses() {
		n += responses
	}
	return n
}

// WaitResponses returns once at least n more requests have succeeded.
func (r *Traffic) WaitResponses(t *testing.T, n int) {
	t.Helper()
	from := r.total()
	lab.Eventually(t, Timeout, "requests succeed", func() error {
		if got := r.total() - from; got < n {
			return fmt.Errorf("%d responses", got)
		}
		return nil
	})
}

// StopAndCheck stops the traffic and fails the test if any request failed.
func (r *Traffic) StopAndCheck(t *testing.T) {
	t.Helper()
	r.stop()
	if n := len(r.failures); n > 0 {
		t.Errorf("%d requests failed; the first: %v; the last: %v", n, r.failures[0], r.failures[n-1])
	}
	t.Logf("responses: %v", r.responses)
}
