package stream

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/internal/usage"
)

const (
	// maxNamespaceBytes limits what the clients of a namespace's pods make the protocol libraries hold.
	maxNamespaceBytes = 256 << 20
	// sessionBytes is the least that a session counts.
	sessionBytes = 256 << 10
	// memoryTimeout is how long input waits for other sessions to end.
	memoryTimeout = 30 * time.Second
)

var (
	memoryLimit    = usage.Limit[int64]{PerOwner: maxNamespaceBytes}
	errMemoryLimit = fmt.Errorf("the namespace's exec, attach and port-forward sessions hold %d MiB on this node: close some", maxNamespaceBytes>>20)
)

// account counts one session's memory against its namespace. It charges the peak, because the libraries' queues and
// buffers do not shrink.
type account struct {
	ledger    *usage.Ledger[string, int64]
	namespace string
	timeout   time.Duration
	used      atomic.Int64

	mu      sync.Mutex
	charged int64 // 0 after close
}

// take counts n more bytes. At the namespace's limit it waits, until the timeout or the end of ctx.
func (a *account) take(ctx context.Context, n int64) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.charged == 0 {
		return context.Canceled
	}
	more := a.used.Add(n) - a.charged
	if more <= 0 {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, a.timeout, errMemoryLimit)
	defer cancel()
	if a.ledger.Acquire(ctx, a.namespace, more, memoryLimit) != nil {
		return context.Cause(ctx)
	}
	a.charged += more
	return nil
}

// free lets the session reuse n bytes.
func (a *account) free(n int64) { a.used.Add(-n) }

// close releases the charge. It is safe to repeat.
func (a *account) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ledger.Release(a.namespace, a.charged)
	a.charged = 0
}
