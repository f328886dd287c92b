package storage

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// shared lets all who wait for the proof of leadership share one: whoever comes
// before it begins is served by it.
type shared struct {
	do func(context.Context) error

	mu   sync.Mutex
	busy bool   // a round is under way
	next *round // not begun yet
}

type round struct {
	done chan struct{}
	err  error
}

const roundTimeout = 5 * time.Second

func (s *shared) wait(ctx context.Context) error {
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

// run makes one round after the other for as long as somebody waits.
func (s *shared) run() {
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
		r.err = s.do(ctx)
		cancel()
		close(r.done)
	}
}

// leaderWait is how long a read waits for somebody to lead, as while leadership
// moves from one server to another.
const (
	leaderWait  = 3 * time.Second
	leaderAgain = 100 * time.Millisecond
)

// State returns a state that includes every write that completed before the call.
func (s *Store) State(ctx context.Context) (*journal.State, error) {
	err := s.fresh.wait(ctx)
	for late := time.Now().Add(leaderWait); errors.Is(err, journal.ErrNotLeader) && time.Now().Before(late); {
		select {
		case <-time.After(leaderAgain):
			err = s.fresh.wait(ctx)
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	if err != nil {
		return nil, apierrors.NewServiceUnavailable(fmt.Sprintf("cannot read the current state: %v; try again", err))
	}
	return s.any()
}

// any is the state as this machine has it.
func (s *Store) any() (*journal.State, error) {
	state := s.hub.Snapshot()
	if state.Seq() == 0 { // no resourceVersion says "from the beginning"
		return nil, apierrors.NewServiceUnavailable("the cluster is starting and has no data yet; try again")
	}
	return state, nil
}
