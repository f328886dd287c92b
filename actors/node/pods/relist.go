package pods

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// This file relists the runtime, like kubelet's PLEG. A pod's worker gets its part of the result in pod.Keep,
// its initial message, and later in pod.Look. Resources without a Pod object are orphans.

// listing is the node's containers, sandboxes and pod directories.
type listing struct {
	containers []container.Container
	sandboxes  []container.Sandbox
	files      []types.UID
}

// byPod groups a listing by pod. strays are the sandboxes whose ID is not their pod's UID, so that no worker adopts
// them.
func (m listing) byPod() (found map[types.UID]*pod.Found, strays map[types.UID][]string) {
	found = map[types.UID]*pod.Found{}
	ensureFound := func(uid types.UID) *pod.Found {
		if found[uid] == nil {
			found[uid] = &pod.Found{}
		}
		return found[uid]
	}
	for _, c := range m.containers {
		f := ensureFound(types.UID(c.Pod.UID))
		f.Containers = append(f.Containers, c)
	}
	strays = map[types.UID][]string{}
	for _, sandbox := range m.sandboxes {
		uid := types.UID(sandbox.Pod.UID)
		if sandbox.ID == string(uid) {
			ensureFound(uid).Sandbox = &sandbox
		} else {
			ensureFound(uid) // an empty entry is enough for the cleanup of orphans
			strays[uid] = append(strays[uid], sandbox.ID)
		}
	}
	for _, uid := range m.files {
		ensureFound(uid)
	}
	return found, strays
}

// sweep relists now and periodically.
func (w *workers) sweep(ctx actor.Context) {
	w.relist.Request(ctx)
	step.After(ctx, w.work, "periodic listing", w.config.Sweep, w.sweep)
}

// list begins a listing, which will contain everything that the workers have created so far.
func (w *workers) list(ctx actor.Context) {
	for _, e := range w.entries {
		e.staleList = false
		if e.phase == awaitingRelist {
			e.phase = awaitingKeep
		}
	}
	step.Call(ctx, w.work, "list containers", step.CancelAfter(2*time.Minute), w.config.list, w.listed)
}

// list runs outside the actor.
func (c Config) list(ctx context.Context) (m listing, err error) {
	if m.containers, err = c.Runtime.Containers(ctx); err != nil {
		return m, err
	}
	if m.sandboxes, err = c.Runtime.Sandboxes(ctx); err != nil {
		return m, err
	}
	m.files, err = c.Disk.Pods(ctx)
	return m, err
}

func (w *workers) listed(ctx actor.Context, m listing, err error) {
	w.readNode(ctx)
	if err != nil {
		if !w.runtimeDown() {
			w.config.Log.Warn("failed to list the containers and sandboxes on this node", slog.Any("error", err))
		}
		w.relist.Failed(ctx)
		return
	}
	if w.runtimeDown() {
		w.config.Log.Info("container runtime is responding again")
	}
	w.listedOnce = true
	w.correctReadiness(ctx, m.containers)
	w.distribute(ctx, m)
	ctx.Request(w.config.Volumes(), pod.Volumes{})
	w.relist.Done(ctx, step.NoPoll)
}

// runtimeDown reports whether the last listing failed.
func (w *workers) runtimeDown() bool { return w.relist.Failures() > 0 }

// distribute sends each worker its part of a listing, and cleans up orphans.
func (w *workers) distribute(ctx actor.Context, m listing) {
	found, strays := m.byPod()
	for uid := range found {
		if e := w.entries[uid]; e != nil {
			e.admissionDone = true // admitted before a restart
		}
	}
	w.admit(ctx)
	w.retryResizes(ctx)
	// Forget the orphans that have no resources left, or that have a Pod again.
	maps.DeleteFunc(w.orphans, func(uid types.UID, _ *orphan) bool { return found[uid] == nil || w.entries[uid] != nil })
	for _, uid := range slices.Sorted(maps.Keys(found)) {
		if w.entries[uid] == nil {
			w.cleanUpOrphan(ctx, uid, found[uid], strays[uid])
		} else if len(strays[uid]) > 0 {
			w.removeLeftovers(ctx, leftovers{sandboxes: strays[uid]})
		}
	}
	for _, uid := range slices.Sorted(maps.Keys(w.entries)) {
		e := w.entries[uid]
		f := pod.Found{}
		if found[uid] != nil {
			f = *found[uid]
		}
		w.noticeShim(ctx, e, f.Containers)
		switch {
		case !e.admissionDone: // waiting for admission
		case e.suspended: // its next instance would start from this list, which is outdated by then
		case e.phase == awaitingRelist:
			// The worker started during this listing, which may therefore miss what the worker's previous instance
			// created. It gets the next listing.
		case e.phase == awaitingKeep:
			w.sendKeep(ctx, e, f)
		case e.phase == initialized:
			w.children.Send(ctx, uid, pod.Look{Found: f})
		}
	}
}
