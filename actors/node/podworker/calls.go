package podworker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Results of background calls. A result with an outdated epoch or generation is ignored.
type (
	sandboxCreated struct {
		sandbox container.Sandbox
		err     error
	}
	sandboxInspected struct {
		generation uint64
		sandbox    *container.Sandbox
		err        error
	}
	purged struct { // the result of purge
		ids   []string
		epoch uint64
		err   error
	}
	checkpointRead struct {
		end pod.Ending
		ok  bool
	}
	lookupResult struct {
		name       string
		ids        []string
		found      []container.Container
		checkpoint pod.ContainerCheckpoint
		err        error
	}
)

// call runs run in the background, and applies the effects that handle returns for its result.
func call[T any](ctx actor.Context, w *worker, name string, deadline step.Deadline,
	run func(context.Context) T, handle func(T, time.Time) []effect,
) {
	step.Do(ctx, w.work, name, deadline, run, func(ctx actor.Context, result T) {
		w.apply(ctx, handle(result, w.work.Now()))
	})
}

// startCall executes an effect that needs the runtime or the disk.
func (w *worker) startCall(ctx actor.Context, e effect) {
	s, config := &w.state, w.config
	p, generation := s.pod, s.sandbox.generation // read now, because the state can change during the call
	sandboxID := string(p.UID)
	switch e := e.(type) {
	case lookupContainers:
		find := func(c context.Context) lookupResult {
			return withCheckpoint(c, config, p.UID, findContainers(c, config.Runtime, e))
		}
		call(ctx, w, "find containers", step.CancelAfter(time.Minute), find, s.containersFound)
	case loadContainerCheckpoint:
		read := func(c context.Context) lookupResult {
			return withCheckpoint(c, config, p.UID, lookupResult{name: e.name, found: e.found})
		}
		call(ctx, w, "read container checkpoint", step.ReportAfter(2*time.Minute), read, s.containersFound)
	case runSandbox:
		create := func(c context.Context) sandboxCreated { return createSandbox(c, config, p, e) }
		call(ctx, w, "create sandbox", step.ReportAfter(2*time.Minute), create, s.sandboxCreated)
	case inspectSandbox:
		find := func(c context.Context) sandboxInspected { return findSandbox(c, config.Runtime, generation, sandboxID) }
		call(ctx, w, "inspect sandbox", step.CancelAfter(time.Minute), find, s.sandboxInspected)
	case addIPv6:
		add := func(c context.Context) ipv6Added {
			sandbox, err := config.Runtime.AddIPv6(c, sandboxID)
			return ipv6Added{generation, sandbox, err}
		}
		call(ctx, w, "add IPv6 address", step.ReportAfter(2*time.Minute), add, s.ipv6Added)
	case updateCgroup:
		update := func(c context.Context) cgroupUpdated {
			return cgroupUpdated{e.resources, config.Runtime.LimitSandbox(c, sandboxID, e.resources)}
		}
		call(ctx, w, "resize pod cgroup", step.ReportAfter(2*time.Minute), update, s.podCgroupUpdated)
	case prepareDevices:
		prepare := func(c context.Context) devicesPrepared {
			names, err := config.Devices.PrepareDevices(c, p)
			return devicesPrepared{names, err}
		}
		call(ctx, w, "prepare devices", step.ReportAfter(2*time.Minute), prepare, s.devicesPrepared)
	case unprepareDevices:
		unprepare := func(c context.Context) error { return config.Devices.UnprepareDevices(c, p) }
		call(ctx, w, "unprepare devices", step.ReportAfter(2*time.Minute), unprepare, s.devicesUnprepared)
	case removeSandbox:
		gone := s.gone
		w.cleanUp(ctx, "remove sandbox", cleanupSandbox, func(c context.Context) error {
			if err := config.KeepFiles.BeforeRemoval(c, p.UID, p, gone); err != nil {
				return err
			}
			return config.Runtime.RemoveSandbox(c, sandboxID)
		})
	case removeFiles:
		w.cleanUp(ctx, "remove pod files", cleanupFiles, func(c context.Context) error { return config.Disk.Remove(c, p.UID) })
	case purge:
		w.purge(ctx, e)
	case removeContainer:
		w.removeContainer(ctx, e.id)
	case readCheckpoint:
		w.readCheckpoint(ctx)
	case writeCheckpoint:
		w.writeCheckpoint(ctx, e.end)
	default:
		panic(fmt.Errorf("unknown effect %T", e))
	}
}

// cleanUp runs one step of the pod's removal.
func (w *worker) cleanUp(ctx actor.Context, name string, which cleanupStep, remove func(context.Context) error) {
	call(ctx, w, name, step.ReportAfter(2*time.Minute), remove, func(err error, now time.Time) []effect { return w.state.removalStepDone(which, err, now) })
}

func (w *worker) purge(ctx actor.Context, e purge) {
	remove := func(c context.Context) error {
		var errs []error
		for _, id := range e.ids {
			errs = append(errs, w.config.Runtime.Remove(c, id))
		}
		return errors.Join(errs...)
	}
	call(ctx, w, "remove init containers", step.ReportAfter(2*time.Minute), remove, func(err error, _ time.Time) []effect {
		return w.state.initContainersPurged(purged{e.ids, e.epoch, err})
	})
}

func (w *worker) removeContainer(ctx actor.Context, id string) {
	step.Go(ctx, w.work, "remove container", step.ReportAfter(2*time.Minute), func(c context.Context) any {
		if err := w.config.Runtime.Remove(c, id); err != nil {
			w.config.Log.Warn("failed to remove a container that is not in the pod's spec", slog.String("container", id), slog.Any("error", err))
		}
		return nil // the next resync retries
	})
}

func (w *worker) readCheckpoint(ctx actor.Context) {
	uid := w.state.pod.UID
	read := func(c context.Context) checkpointRead {
		end, ok, err := w.config.Disk.Ending(c, uid)
		if err != nil {
			w.config.Log.Warn("failed to read the termination grace period record", slog.String("pod", string(uid)), slog.Any("error", err))
		}
		return checkpointRead{end, ok && err == nil}
	}
	call(ctx, w, "read termination checkpoint", step.ReportAfter(2*time.Minute), read, w.state.checkpointLoaded)
}

func (w *worker) writeCheckpoint(ctx actor.Context, end pod.Ending) {
	uid := w.state.pod.UID
	save := func(c context.Context) error { return w.config.Disk.SaveEnding(c, uid, end) }
	call(ctx, w, "save termination checkpoint", step.ReportAfter(2*time.Minute), save, func(err error, now time.Time) []effect {
		if err != nil {
			// Not fatal: a restarted agent would repeat the hooks and signals, with a new grace period.
			w.config.Log.Warn("failed to record the termination grace period", slog.String("pod", string(uid)), slog.Any("error", err))
		}
		return w.state.checkpointSaved(now)
	})
}

// findContainers looks for containers by their IDs.
func findContainers(ctx context.Context, r container.Runtime, s lookupContainers) lookupResult {
	m := lookupResult{name: s.name, ids: s.ids}
	for _, id := range s.ids {
		c, err := r.Container(ctx, id)
		switch {
		case err == nil:
			m.found = append(m.found, c)
		case !errors.Is(err, container.ErrNotFound):
			m.err = err
			return m
		}
	}
	return m
}

func findSandbox(ctx context.Context, r container.Runtime, generation uint64, id string) sandboxInspected {
	all, err := r.Sandboxes(ctx)
	m := sandboxInspected{generation: generation, err: err}
	for _, s := range all {
		if s.ID == id {
			m.sandbox = &s
		}
	}
	return m
}
