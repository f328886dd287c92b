package service

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/runtime/disk"
)

// When a node has stopped its pods for a shutdown, the leader updates their volumes' standby copies. A worker node
// cannot read those volumes' status, so the agent watches the copies that it is asked for instead.

const (
	// copyRequestWait is how long the leader has to request a copy, or to repeat one that has failed.
	copyRequestWait = 5 * time.Second
	// copyRecordWait is how long the leader has to record the last copy. The leader may be this agent.
	copyRecordWait = time.Second
	copyPoll       = 100 * time.Millisecond
)

// copyActivity tracks the copies that this node sends.
type copyActivity struct {
	mu        sync.Mutex
	running   int
	lastEnd   time.Time
	succeeded map[string]time.Time // when the last successful copy began, by disk
}

// begin records the start of a disk's copy. The caller must call end with its result.
func (a *copyActivity) begin(id string) (end func(error)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running++
	began := time.Now()
	return func(err error) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.running--
		a.lastEnd = time.Now()
		if err != nil {
			return
		}
		if a.succeeded == nil {
			a.succeeded = map[string]time.Time{}
		}
		a.succeeded[id] = began
	}
}

// settled reports whether no further copy of the disks is expected. Their pods had stopped at podsStopped.
func (a *copyActivity) settled(ids []string, podsStopped time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.running > 0 {
		return false
	}
	idle := min(time.Since(a.lastEnd), time.Since(podsStopped))
	if a.anyOlder(ids, podsStopped) {
		return idle >= copyRequestWait
	}
	return idle >= copyRecordWait
}

// copiedSince reports whether each disk has had a successful copy that began at t or later.
func (a *copyActivity) copiedSince(ids []string, t time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.anyOlder(ids, t)
}

// anyOlder reports whether a disk's last successful copy began before t. The caller holds a.mu.
func (a *copyActivity) anyOlder(ids []string, t time.Time) bool {
	return slices.ContainsFunc(ids, func(id string) bool { return a.succeeded[id].Before(t) })
}

func (a *copyActivity) await(ctx context.Context, records []disk.Record) error {
	podsStopped := time.Now()
	var ids []string
	for _, r := range records {
		if r.MayHaveStandby() {
			ids = append(ids, r.ID)
		}
	}
	for len(ids) > 0 && !a.settled(ids, podsStopped) {
		// A frequent schedule can leave no pause between copies. The leader knew of the stop when it requested these.
		if a.copiedSince(ids, podsStopped.Add(copyRequestWait)) {
			return waitFor(ctx, copyRecordWait)
		}
		if err := waitFor(ctx, copyPoll); err != nil {
			return err
		}
	}
	return nil
}

func waitFor(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// AwaitLastCopies waits until the leader has updated the standby copies of this node's volumes, or has stopped
// requesting that. Call it once all pods have stopped. It fails only if ctx ends.
func (s *Server) AwaitLastCopies(ctx context.Context) error {
	return s.copies.await(ctx, s.config.Store.List())
}
