package storage

import (
	"context"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

const (
	leaderProbeInterval = 2 * time.Second
	// isolatedAfter is how long a server can be without a leader before it sends clients to other
	// servers. An election or a restart takes much less time.
	isolatedAfter = 10 * time.Second
)

func errIsolated() *apierrors.StatusError {
	return apierrors.NewServiceUnavailable("this server cannot reach a leader, so a watch could miss changes; use another server, or try again")
}

// isolation tracks contact with the leader for as long as any watch requires it.
type isolation struct {
	mu       sync.Mutex
	watches  int
	stop     context.CancelFunc // ends the probes
	detected chan struct{}      // closed when the probes give up; nil while none run
	isolated bool               // the last probes gave up, and no watch has started since
}

type isolationKey struct{}

// RequireLeader returns a context whose watches end with status 503 when the replica has not been
// confirmed as current for [isolatedAfter]. From then on, it fails until a leader responds. The
// caller must call release after the watch.
func (s *Store) RequireLeader(ctx context.Context) (_ context.Context, release func(), _ *apierrors.StatusError) {
	i := &s.isolation
	i.mu.Lock()
	isolated := i.isolated
	i.mu.Unlock()
	if isolated && s.leaderCheck.wait(ctx) != nil {
		return nil, nil, errIsolated()
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.watches++
	if i.detected == nil {
		var probes context.Context
		probes, i.stop = context.WithCancel(context.Background())
		i.detected, i.isolated = make(chan struct{}), false
		go s.probeLeader(probes)
	}
	return context.WithValue(ctx, isolationKey{}, i.detected), i.release, nil
}

func (i *isolation) release() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.watches--
	if i.watches == 0 {
		i.stop()
		i.detected = nil
	}
}

// probeLeader runs until ctx ends or the server is isolated.
func (s *Store) probeLeader(ctx context.Context) {
	var firstFailure time.Time
	for firstFailure.IsZero() || time.Since(firstFailure) < isolatedAfter {
		select {
		case <-ctx.Done():
			return
		case <-time.After(leaderProbeInterval):
		}
		if s.leaderCheck.wait(ctx) == nil {
			firstFailure = time.Time{}
		} else if firstFailure.IsZero() {
			firstFailure = time.Now()
		}
	}
	i := &s.isolation
	i.mu.Lock()
	defer i.mu.Unlock()
	if ctx.Err() == nil {
		i.stop()
		close(i.detected)
		i.detected, i.isolated = nil, true
	}
}

// isolationOf returns a channel that is closed when the server is isolated. It is nil unless ctx
// comes from [Store.RequireLeader].
func isolationOf(ctx context.Context) <-chan struct{} {
	detected, _ := ctx.Value(isolationKey{}).(chan struct{})
	return detected
}
