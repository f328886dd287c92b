package storage

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// leaderCheck lets concurrent reads share a confirmation of leadership. A read waits for a round that starts
// after it arrived.
type leaderCheck struct {
	verify func(context.Context) error

	mu   sync.Mutex
	busy bool   // a round is under way
	next *round // not begun yet
}

type round struct {
	done chan struct{}
	err  error
}

const roundTimeout = 5 * time.Second

func (s *leaderCheck) wait(ctx context.Context) error {
	s.mu.Lock()
	if s.next == nil {
		s.next = &round{done: make(chan struct{})}
	}
	r := s.next
	if !s.busy {
		s.busy = true
		go s.run()
	}
	s.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// run performs rounds until no caller is waiting.
func (s *leaderCheck) run() {
	for {
		s.mu.Lock()
		r := s.next
		s.next = nil
		s.busy = r != nil
		s.mu.Unlock()
		if r == nil {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), roundTimeout)
		r.err = s.verify(ctx)
		cancel()
		close(r.done)
	}
}

// leaderWait is how long a read waits for a leader, as during a leadership transfer.
const (
	leaderWait  = 3 * time.Second
	leaderRetry = 100 * time.Millisecond
)

// State returns a state that includes every write that completed before the call.
func (s *Store) State(ctx context.Context) (*journal.State, error) {
	err := s.leaderCheck.wait(ctx)
	for deadline := time.Now().Add(leaderWait); errors.Is(err, journal.ErrNotLeader) && time.Now().Before(deadline); {
		select {
		case <-time.After(leaderRetry):
			err = s.leaderCheck.wait(ctx)
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	if err != nil {
		return nil, leaderUnavailable(fmt.Sprintf(`cannot read the current state: %v; try again, or run "troupe members" to see which servers are missing`, err))
	}
	return s.localState()
}

// leaderUnavailable returns the error of a request that had no effect, because it reached no leader. Its cause tells
// Troupe's clients that they can repeat the request.
func leaderUnavailable(message string) error {
	err := apierrors.NewServiceUnavailable(message)
	err.ErrStatus.Details = &metav1.StatusDetails{Causes: []metav1.StatusCause{{Type: "NoLeader"}}}
	return err
}

// localState returns this node's replica, which may be stale.
func (s *Store) localState() (*journal.State, error) {
	state := s.hub.Snapshot()
	if state.Seq() == 0 { // to clients, resourceVersion 0 means "any" and not "from the beginning"
		return nil, apierrors.NewServiceUnavailable("the cluster is starting and has no data yet; try again")
	}
	return state, nil
}
