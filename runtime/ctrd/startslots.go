package ctrd

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

// slotTimeout is when a slot is released regardless, so that a hung start blocks no others.
const slotTimeout = time.Second

const (
	maxYield  = 250 * time.Millisecond // the longest that a removal waits for starts
	idleAfter = 10 * time.Millisecond  // covers the gap between two slots of one pod
)

// Priorities of the waiters, highest first.
const (
	priorityContainer = iota
	prioritySandbox
)

// startLimiter limits concurrent starts to the number of CPUs plus one. The first of many pods are then ready
// sooner, and all cost less: runc reads the host's mounts several times, and each sandbox adds mounts.
type startLimiter struct {
	mu         sync.Mutex
	taken      int
	waiting    [2][]chan struct{} // a queue for each priority; closing a channel grants a slot
	lastActive time.Time          // when a slot was last requested or released
}

// yield briefly delays a removal while starts are in progress. Both contend for containerd's database and
// kernel locks, and starts are more urgent.
func (t *startLimiter) yield(ctx context.Context) {
	for end := time.Now().Add(maxYield); t.busy() && ctx.Err() == nil && time.Now().Before(end); {
		time.Sleep(idleAfter)
	}
}

func (t *startLimiter) busy() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.taken > 0 || time.Since(t.lastActive) < idleAfter
}

// acquire waits until a slot is free or ctx is done, and returns the release function.
func (t *startLimiter) acquire(ctx context.Context, priority int) (done func()) {
	granted := make(chan struct{})
	t.mu.Lock()
	t.waiting[priority] = append(t.waiting[priority], granted)
	t.mu.Unlock()
	t.releaseAndGrant(0) // grants a slot immediately if one is free
	select {
	case <-granted:
	case <-ctx.Done():
		if t.dequeue(priority, granted) {
			return func() {}
		}
	}
	autoRelease := time.AfterFunc(slotTimeout, func() { t.releaseAndGrant(1) })
	return func() {
		if autoRelease.Stop() {
			t.releaseAndGrant(1)
		}
	}
}

// dequeue removes a waiter. It returns false if the waiter has already been granted a slot.
func (t *startLimiter) dequeue(priority int, waiter chan struct{}) (waited bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.waiting[priority], waiter)
	if i >= 0 {
		t.waiting[priority] = slices.Delete(t.waiting[priority], i, i+1)
	}
	return i >= 0
}

// releaseAndGrant frees the given number of slots, and grants all free slots to waiters by priority.
func (t *startLimiter) releaseAndGrant(released int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.taken -= released
	t.lastActive = time.Now()
	for priority := range t.waiting {
		for t.taken <= runtime.NumCPU() && len(t.waiting[priority]) > 0 {
			t.taken++
			close(t.waiting[priority][0])
			t.waiting[priority] = t.waiting[priority][1:]
		}
	}
}
