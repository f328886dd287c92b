package pods

import (
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/shutdown"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	// killTime is how long a step waits after its grace period, for killed containers to exit.
	killTime = 2 * time.Second
	// flushTime is how long node/volumes can take to reply after its timeout.
	flushTime = 3 * time.Second
	// After the last step, the node waits for its final writes and for the control plane to evict
	// the stopped pods: at least settleMin, and without a quorum settleMax.
	settleMin, settleMax = 500 * time.Millisecond, 3 * time.Second
)

// shutdownPhase is what a shutdown is waiting for.
type shutdownPhase uint8

const (
	beginning    shutdownPhase = iota // the first listing of the runtime
	unstaging                         // the volumes of the pods that have stopped; the next step follows
	stoppingPods                      // the pods of the current step; unstaging follows
	settling                          // the last writes, when no pod is left to stop
)

// hostShutdown is the progress of a graceful node shutdown, which stops the pods in steps of
// ascending priority.
type hostShutdown struct {
	active      bool
	phase       shutdownPhase
	step        shutdownStep // zero before the first step
	volumeUsers []types.UID  // the pods that had external volumes when the step began
	replyDue    time.Time    // from node/volumes; zero once it has replied
	finished    time.Time    // when settling began
}

// covers reports whether e's pod belongs to the current step or an earlier one.
func (h *hostShutdown) covers(e *entry) bool {
	return !h.step.end.IsZero() && shutdownPriority(e.pod) <= h.step.maxPriority
}

func (h *hostShutdown) hasExternalVolumes(e *entry) bool {
	return slices.Contains(h.volumeUsers, e.pod.UID)
}

// defersDeletion reports whether e's pod keeps running until its step although it is terminating. The control plane
// evicts pods from a node that is not ready in any order, and this pod may serve another's volume.
func (h *hostShutdown) defersDeletion(e *entry) bool {
	terminating := e.pod.DeletionTimestamp != nil && !e.gone && !api.Ended(e.pod.Status.Phase)
	return terminating && len(h.volumeUsers) > 0 && !h.covers(e)
}

// unstopped returns the pods that may still have running containers or external volumes.
func (s *state) unstopped() (left []*entry) {
	for _, uid := range slices.Sorted(maps.Keys(s.entries)) {
		switch e := s.entries[uid]; {
		case e.stopped || e.postponed || e.phase == leaving:
		case api.Ended(e.pod.Status.Phase) && !s.shutdown.hasExternalVolumes(e):
		default:
			left = append(left, e)
		}
	}
	return left
}

// shutDown advances the shutdown. The agent repeats the request until it is done.
func (w *workers) shutDown(ctx actor.Context, r shutdown.Request) shutdown.Progress {
	now := w.work.Now()
	progress := &w.shutdown
	progress.active = true
	switch left := w.unstopped(); {
	case !w.listedOnce:
	case progress.phase == beginning: // a drain may have just deleted pods whose volumes are still staged
		w.awaitVolumes(ctx, unstaging, unmountTime(r.Left))
	case progress.phase == stoppingPods:
		w.endStep(ctx, left)
	case progress.phase == unstaging && now.Before(progress.replyDue):
	case len(left) > 0:
		progress.phase = stoppingPods
		progress.step = progress.nextStep(left, r, now)
		for _, e := range left {
			w.stopForShutdown(ctx, e)
		}
	case progress.phase == unstaging:
		progress.finished = now
		w.awaitVolumes(ctx, settling, settleMax)
	default:
		return shutdown.Progress{Done: w.settled(now)}
	}
	return shutdown.Progress{StepLeft: max(progress.step.end.Sub(now), 0)}
}

// endStep moves on to unstaging if the step's pods have stopped, or their time is up.
func (w *workers) endStep(ctx actor.Context, left []*entry) {
	timeLeft := max(w.shutdown.step.end.Add(killTime).Sub(w.work.Now()), 0)
	for _, e := range left {
		if !w.shutdown.covers(e) {
			continue
		}
		if timeLeft > 0 {
			return
		}
		w.config.Log.Warn("pod did not stop and unmount its volumes in time; continuing the shutdown", slog.String("pod", e.pod.Namespace+"/"+e.pod.Name))
		e.stopped = true // so that later steps do not wait for it
	}
	w.awaitVolumes(ctx, unstaging, timeLeft)
}

// awaitVolumes enters a phase that waits for node/volumes.
func (w *workers) awaitVolumes(ctx actor.Context, phase shutdownPhase, timeout time.Duration) {
	w.shutdown.phase = phase
	w.shutdown.replyDue = w.work.Now().Add(timeout + flushTime)
	ctx.Request(w.config.Volumes(), shutdown.AwaitVolumes{Timeout: timeout, Report: phase == settling})
}

func (w *workers) volumesAwaited(m shutdown.VolumesAwaited) {
	if m.Err != nil {
		w.config.Log.Warn("external volumes were not released in time; continuing the shutdown", slog.Any("error", m.Err))
	}
	w.shutdown.replyDue = time.Time{}
	w.shutdown.volumeUsers = m.Users
}

// settled reports whether the agent can exit, now that all pods have had their turn.
func (s *state) settled(now time.Time) bool {
	busy := s.hasPendingWrites() || len(s.inFlight) > 0 || !s.shutdown.replyDue.IsZero()
	for _, e := range s.entries {
		terminating := e.pod.DeletionTimestamp != nil && !e.gone && !e.cleanedUp
		busy = busy || terminating
	}
	waited := now.Sub(s.shutdown.finished)
	return waited >= settleMax || waited >= settleMin && !busy
}

// stopForShutdown tells the worker of e to stop its pod, if its turn has come.
func (w *workers) stopForShutdown(ctx actor.Context, e *entry) {
	if e.phase != initialized || !w.shutdown.covers(e) {
		return
	}
	if e.pod.DeletionTimestamp != nil {
		w.children.Send(ctx, e.pod.UID, e.desired()) // see defersDeletion
	}
	step := w.shutdown.step
	grace := step.end.Sub(w.work.Now())
	if step.fixedGrace || w.shutdown.hasExternalVolumes(e) {
		grace -= step.unmountTime
	}
	w.children.Send(ctx, e.pod.UID, shutdown.StopPod{Grace: max(grace, 0), Interrupt: step.fixedGrace})
}

// mustPostpone reports whether e is a pod that has not started, and must wait: during a shutdown, or
// for a predecessor, which is a deleted or evicted pod that is still stopping and has the same name, PVC, host
// port or host path.
func (s *state) mustPostpone(e *entry, found pod.Found) bool {
	blocked := s.shutdown.active || s.hasPredecessor(e)
	notStarted := found.Sandbox == nil && len(found.Containers) == 0
	shouldRun := !e.gone && e.rejection == nil && e.pod.DeletionTimestamp == nil && !api.Ended(e.pod.Status.Phase)
	return blocked && notStarted && shouldRun
}

func (s *state) podStopped(uid types.UID) {
	if e := s.entries[uid]; e != nil {
		e.stopped = true
	}
}
