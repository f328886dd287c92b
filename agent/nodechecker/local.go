// Package nodechecker runs the checks of package nodecheck on this host, and carries the leader's requests for them
// over the agents' mutually authenticated TLS port.
package nodechecker

import (
	"context"
	"log/slog"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

const maxConcurrent = 256

// Checker implements [nodecheck.Agents].
type Checker struct {
	Node          string
	Log           *slog.Logger
	GetNode       func(name string) *corev1.Node // nil if it does not exist
	TestContainer func(context.Context) nodecheck.Result
	CPUWait       func() time.Duration // the agent's total wait for a CPU; optional
	// Responds reports whether a TCP connection is accepted or refused. An error means that this is unknown.
	Responds func(context.Context, netip.AddrPort) (bool, error)

	Transport  func(node string) (*http.Transport, error)
	FromLeader func(*http.Request) bool

	test         singleflight.Group
	testing      sync.Mutex                 // guards the fields below
	pendingTest  <-chan singleflight.Result // nil once a request has taken the result
	testingSince time.Time                  // zero once a test has passed
	lastResponse time.Time
	lastCPUWait  time.Duration // at lastResponse
}

func (c *Checker) checkLocally(ctx context.Context, request nodecheck.Request) (response nodecheck.Response) {
	if request.TestContainer {
		response.TestContainer = c.runTest(ctx)
	}
	response.Probes = forEach(request.Probe, func(node string) nodecheck.Outcome { return c.probe(ctx, node) })
	return response
}

// probe connects to a node's own address in the pod network. Its kernel responds, so neither NetworkPolicies nor
// the node's load matter. Host firewalls allow the first port, but a pod can divert it with a host port. No pod can
// divert the agent's port.
func (c *Checker) probe(ctx context.Context, node string) nodecheck.Outcome {
	n := c.GetNode(node)
	if n == nil {
		return nodecheck.Inconclusive
	}
	addr := pathset.Hop(clusternet.IPv4.PodCIDR(n))
	agent, err := netip.ParseAddrPort(api.AddressOf(n))
	if err != nil || !addr.IsValid() {
		return nodecheck.Inconclusive
	}
	for _, port := range []uint16{pathset.Port, agent.Port()} {
		switch reached, err := c.Responds(ctx, netip.AddrPortFrom(addr, port)); {
		case err != nil:
			return nodecheck.Inconclusive
		case reached:
			return nodecheck.Passed
		}
	}
	return nodecheck.Failed
}

// forEach calls f concurrently, and returns its results by node.
func forEach[T any](nodes []string, f func(node string) T) map[string]T {
	results := map[string]T{}
	var mu sync.Mutex
	var calls errgroup.Group
	calls.SetLimit(maxConcurrent)
	for _, node := range nodes {
		calls.Go(func() error {
			result := f(node)
			mu.Lock()
			defer mu.Unlock()
			results[node] = result
			return nil
		})
	}
	_ = calls.Wait() // no call returns an error
	return results
}
