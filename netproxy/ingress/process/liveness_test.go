package process_test

import (
	"context"
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress/process"
)

func TestAHungProxyIsFoundWithAndWithoutASession(t *testing.T) {
	n := newNode(t)
	owner := n.newAgent(0)
	n.apply(owner, http.StatusOK)
	pid := n.pid()
	defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
	for _, agent := range []*process.Proxy{owner, n.newAgent(0)} {
		all := agent.Processes()
		if len(all) != 1 {
			t.Fatalf("got %d processes, want 1", len(all))
		}
		must.Succeed(t, syscall.Kill(pid, syscall.SIGSTOP))
		must.Eventually(t, time.Minute, "the stopped proxy misses a ping", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			return all[0].Ping(ctx) != nil
		})
		if got := all[0].PID(); got != pid {
			t.Errorf("got the PID %d, want %d", got, pid)
		}
		must.Succeed(t, syscall.Kill(pid, syscall.SIGCONT), all[0].Ping(t.Context()))
	}
}
