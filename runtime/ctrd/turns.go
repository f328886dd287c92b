package ctrd

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

// turnMost is after how long a turn no longer counts: what hangs holds nobody up.
const turnMost = time.Second

const (
	yieldMost = 250 * time.Millisecond // how long a removal lets starts go first
	lull      = 10 * time.Millisecond  // between two turns of one pod
)

// What waits for a turn, the more urgent first.
const (
	forContainer = iota
	forSandbox
)

// turns lets one start more run than there are cores. So the first of many pods are ready early,
// and all cost less: runc reads the machine's mounts several times, and sandboxes add to them.
type turns struct {
	mu      sync.Mutex
	taken   int
	waiting [2][]chan struct{}
	given   time.Time // when one was last asked for or given back
}

// yield waits a moment for the starts under way: nobody waits for what is removed as much as
// for its replacement, and both need containerd's database and the kernel's locks.
func (t *turns) yield(ctx context.Context) {
	for end := time.Now().Add(yieldMost); t.busy() && ctx.Err() == nil && time.Now().Before(end); {
		time.Sleep(lull)
	}
}

func (t *turns) busy() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.taken > 0 || time.Since(t.given) < lull
}

// take waits for a turn, or until ctx ends.
func (t *turns) take(ctx context.Context, what int) (done func()) {
	mine := make(chan struct{})
	t.mu.Lock()
	t.waiting[what] = append(t.waiting[what], mine)
	t.mu.Unlock()
	t.give(0)
	select {
	case <-mine:
	case <-ctx.Done():
		if t.leave(what, mine) {
			return func() {}
		}
	}
	late := time.AfterFunc(turnMost, func() { t.give(1) })
	return func() {
		if late.Stop() {
			t.give(1)
		}
	}
}

func (t *turns) leave(what int, mine chan struct{}) (waited bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.Index(t.waiting[what], mine)
	if i >= 0 {
		t.waiting[what] = slices.Delete(t.waiting[what], i, i+1)
	}
	return i >= 0
}

func (t *turns) give(back int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.taken, t.given = t.taken-back, time.Now()
	for what := range t.waiting {
		for ; t.taken <= runtime.NumCPU() && len(t.waiting[what]) > 0; t.taken++ {
			close(t.waiting[what][0])
			t.waiting[what] = t.waiting[what][1:]
		}
	}
}
