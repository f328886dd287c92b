package ctrd

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/containerd/containerd/api/types/task"

	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/runtime/container"
)

// containerd reports a task's status as UNKNOWN if its shim does not respond within two seconds. The pod's shim is then
// watched until it responds or is gone.
const (
	shimCheckInterval = 5 * time.Second
	checksUntilReport = 2
	shimKillAfter     = 40 * time.Second // of further silence, once it holds up its pod
)

var errShimSilent = fmt.Errorf("its shim is not responding: %w", container.ErrBusy)

// shimWatches holds the running watches. The zero value starts none.
type shimWatches struct {
	mu       sync.Mutex
	run      func(sandbox, id string) // nil after close
	cancel   context.CancelFunc
	reported map[string]bool // by watched sandbox; true after checksUntilReport
	running  sync.WaitGroup
}

func (w *shimWatches) open(ctx context.Context, watch func(ctx context.Context, sandbox, id string)) {
	ctx, w.cancel = context.WithCancel(context.WithoutCancel(ctx))
	w.reported = map[string]bool{}
	w.run = func(sandbox, id string) { watch(ctx, sandbox, id) }
}

func (w *shimWatches) close() {
	w.mu.Lock()
	if w.run != nil {
		w.run = nil
		w.cancel()
	}
	w.mu.Unlock()
	w.running.Wait()
}

// begin watches a sandbox's shim through the task id, unless it is watched already.
func (w *shimWatches) begin(sandbox, id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	run := w.run
	if _, watched := w.reported[sandbox]; watched || run == nil {
		return
	}
	w.reported[sandbox] = false
	w.running.Go(func() { run(sandbox, id) })
}

func (w *shimWatches) report(sandbox string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reported[sandbox] = true
}

func (w *shimWatches) end(sandbox string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.reported, sandbox)
}

func (w *shimWatches) isWatched(sandbox string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, watched := w.reported[sandbox]
	return watched
}

func (w *shimWatches) isReported(sandbox string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.reported[sandbox]
}

// noticeSilence begins a watch if the status of the task id shows that its shim has not responded.
func (r *Runtime) noticeSilence(id string, p *task.Process) {
	if p.Status != task.Status_UNKNOWN {
		return
	}
	if cached := r.cache.get(id); cached != nil && cached.sandbox != "" {
		r.shimWatches.begin(cached.sandbox, id)
	}
}

// watchShim reports exits in place of a silent shim, and kills the shim if it holds up its pod. No container of the
// pod starts meanwhile. That includes containerd's cleanup after the kill, which would remove a new task.
func (r *Runtime) watchShim(ctx context.Context, sandbox, id string) {
	relist := func() { r.events.emit(container.Event{Kind: container.Gap, At: time.Now()}) }
	defer func() {
		reported := r.shimWatches.isReported(sandbox)
		r.shimWatches.end(sandbox)
		if reported {
			relist()
		}
	}()
	for silentChecks := 0; sleep(ctx, shimCheckInterval); {
		p, err := r.task(ctx, id)
		responded := err == nil && p.Status != task.Status_UNKNOWN
		if responded || errors.Is(err, container.ErrNotFound) {
			return
		}
		if err != nil { // containerd's failure says nothing about the shim
			continue
		}
		silentChecks++
		if silentChecks == checksUntilReport {
			r.shimWatches.report(sandbox)
			relist()
		}
		members := r.superviseWithoutShim(sandbox)
		if silentChecks >= checksUntilReport && holdsUpPod(members) && r.shimHangs(ctx, sandbox, id) {
			r.killHungShim(sandbox)
		}
	}
}

// shimHangs reports whether a shim silently holds up its pod for shimKillAfter, although containerd and the host work.
func (r *Runtime) shimHangs(ctx context.Context, sandbox, id string) bool {
	shims := r.findShims(ofSandbox(sandbox))
	if len(shims) == 0 {
		return false
	}
	ping := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
		defer cancel()
		if p, err := r.task(ctx, id); err != nil || p.Status != task.Status_UNKNOWN {
			return nil // also if containerd fails, so that the silence is counted from zero
		}
		if !holdsUpPod(r.superviseWithoutShim(sandbox)) {
			return nil
		}
		return errShimSilent
	}
	shim := hang.Process{Name: "a pod's shim", Ping: ping, PID: func() int { return shims[0] }, Timeout: shimKillAfter}
	return r.config.Monitor.Hangs(ctx, shim) && ping(ctx) != nil
}

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
