package podworker

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/internal/workload"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Why implements [why.Teller] for `troupe why`. Container workers and probes explain their own state.
func (w *worker) Why(api.Key) *messages.Reason {
	s := &w.state
	if s.phase == idle {
		return why.Waiting(catalog.NodeStarting, "is waiting for its node to inspect its existing containers")
	}
	r := s.reason()
	if r.State == messages.ReasonState_REASON_STATE_STUCK {
		r.NextTry = why.Time(w.nextRetry)
	}
	if s.phase == active && s.ready() && w.flaps.isFlapping(w.work.Now()) {
		r = why.Waiting(catalog.ReadinessFlapping, "is ready, but lost its readiness at least %d times in %.0f minutes: check its readiness probe's timeout, and the app's load and dependencies", flapCount, flapWindow.Minutes())
		r.Since = why.Time(w.flaps.losses[0]) // the oldest recorded loss of readiness
	}
	culprits := s.blockingChildren()
	for _, name := range culprits {
		r = why.For(r, why.Actor(w.children[name].Id, api.Key{})) // refers `troupe why` to the child for the cause
	}
	since := w.since
	for _, c := range s.lastStatus.Conditions {
		if c.Type != corev1.PodReady || s.phase != active {
			continue
		}
		since = c.LastTransitionTime.Time
		if c.Status != corev1.ConditionTrue && len(culprits) == 0 && c.Message != "" { // a readiness gate
			r = why.Stuck(catalog.ReadinessGate, "is not ready: %s", c.Message)
		}
	}
	if r.Since == nil {
		r.Since = why.Time(since)
	}
	return r
}

// reason explains the pod's state, without that of its containers.
func (s *state) reason() *messages.Reason {
	if s.releasingDevices() {
		if err := s.devices.lastErr; err != nil {
			return why.Stuck(catalog.CleanupFailed, "has terminated, but its DRA driver has not released its devices: %v", phrase.Plain(err))
		}
		return why.Waiting(catalog.Terminating, "has terminated, and its DRA driver is releasing its devices")
	}
	switch s.phase {
	case preparing:
		switch {
		case s.sandbox.noNetwork != "":
			return why.Stuck(catalog.NetworkNotReady, "is Pending: its node's network is not ready: %s", s.sandbox.noNetwork)
		case s.sandbox.phase != ready && s.sandbox.failures > 0:
			r := why.Stuck(catalog.SandboxFailed, "is Pending: its sandbox and network cannot be created: %v", phrase.Plain(s.sandbox.lastErr))
			return why.FromError(s.sandbox.lastErr, s.pod.Namespace, r)
		case s.isolation.lastErr != nil:
			return why.Stuck(catalog.NetworkPolicyFailed, "is Pending: its network policies cannot be applied: %v", phrase.Plain(s.isolation.lastErr))
		case !s.volumes.mounted && onlyAwaitsPredecessor(s.volumes.lastErr):
			return why.Waiting(catalog.PreviousPodStopping, "is Pending: %s", describeMountError(s.volumes.lastErr))
		case !s.volumes.mounted && s.volumes.failures > 0:
			r := why.Stuck(catalog.FailedMount, "is Pending: %s", describeMountError(s.volumes.lastErr))
			return why.FromError(s.volumes.lastErr, s.pod.Namespace, r)
		case s.devices.lastErr != nil:
			return why.Stuck(catalog.DevicesNotPrepared, "is Pending: its devices cannot be prepared: %v", phrase.Plain(s.devices.lastErr))
		case !s.volumes.mounted:
			return why.Waiting(catalog.Mounting, "is Pending: its volumes are being set up")
		case s.awaitsDevices():
			return why.Waiting(catalog.PreparingDevices, "is Pending: its devices are being prepared")
		}
		return why.Waiting(catalog.Starting, "is Pending: its sandbox and network are being created")
	case active:
		switch {
		case !s.ready():
			return why.Waiting(catalog.NotReady, "is not ready")
		case slices.ContainsFunc(s.containerNames, s.isBeingStopped):
			return why.Waiting(catalog.Restarting, "is ready, but a container is being restarted")
		case s.resize.pending != nil:
			return why.Stuck(catalog.ResizePending, "is running with its previous resources: its node has not granted the resize: %s", s.resize.pending.Message)
		case s.resizeError() != "":
			return why.Stuck(catalog.ResizeFailed, "is running with its previous resources: the resize failed: %s", s.resizeError())
		default:
			return why.Done("is ready")
		}
	case recreating:
		if s.sandbox.restartAll {
			return why.Waiting(catalog.Restarting, "is restarting because of the restart rule of a container that exited")
		}
		return why.Waiting(catalog.SandboxFailed, "is restarting because its sandbox failed")
	case finishing:
		return why.Waiting(catalog.CommitPending, "has terminated, and its status is being reported to the leader")
	case stopping:
		if s.suspended() {
			return why.Waiting(catalog.NodeShutdown, "is stopped because its node is shutting down")
		}
		r := why.Waiting(catalog.Terminating, "is terminating")
		if s.termination.phase == draining {
			r = why.Waiting(catalog.Terminating, "is terminating, and waits for the ingress to finish its requests to the pod")
		}
		if s.termination.phase >= draining {
			r.NextTry = why.Time(s.termination.killAt)
		}
		return r
	case removing:
		if s.removal.failures > 0 {
			return why.Stuck(catalog.CleanupFailed, "has terminated, but its %s cannot be removed: %v", s.removal.next, phrase.Plain(s.removal.lastErr))
		}
		return why.Waiting(catalog.Deleting, "has terminated and is being removed from its node")
	}
	if s.deleted() {
		return why.Waiting(catalog.Deleting, "has terminated, and the leader is about to delete it")
	}
	return why.Done("has terminated: %s", s.lastStatus.Phase)
}

func (s *state) ready() bool {
	return podutil.IsPodReadyConditionTrue(*s.lastStatus)
}

// isBeingStopped reports whether the worker of a container is stopping it. Without a failing readiness probe, the
// container stays ready until it exits.
func (s *state) isBeingStopped(container string) bool {
	c := s.children[container]
	return c.role != pod.Ephemeral && c.report != nil && c.report.Ending && c.report.Status.State.Running != nil
}

// blockingChildren returns the children that the pod is waiting for: containers that have yet to start or
// stop, and the probes of running containers that are not ready. It omits containers that an init container
// blocks.
func (s *state) blockingChildren() (names []string) {
	if s.phase < preparing || s.phase > stopping {
		return nil
	}
	for _, name := range s.containerNames {
		c := s.children[name]
		switch {
		case c.phase == notSpawned || c.role == pod.Ephemeral:
		case s.phase == stopping:
			if c.report == nil || !c.report.Stopped {
				names = append(names, name)
			}
		case s.isBeingStopped(name):
			names = append(names, name)
			if !c.report.Status.Ready { // a failing readiness probe stays a problem during the grace period
				names = append(names, s.probesForReadiness(name)...)
			}
		case s.phase == active && s.ready():
		case c.report == nil || c.report.Status.State.Running == nil:
			unfinished := c.report == nil || !c.report.Over // Over: exited, with no restart to follow
			if !c.initialized && (unfinished || c.role == pod.Main) {
				names = append(names, name)
			}
		case !c.report.Status.Ready:
			if probes := s.probesForReadiness(name); len(probes) > 0 {
				names = append(names, probes...)
			} else {
				names = append(names, name)
			}
		}
	}
	return names
}

// probesForReadiness returns the names of a container's active startup and readiness probes.
func (s *state) probesForReadiness(container string) (names []string) {
	for _, p := range s.probes {
		if p.container.Name == container && p.current != nil && p.kind != pod.Liveness {
			names = append(names, p.name)
		}
	}
	return names
}

// describeMountError formats err, with a shorter message for each object that does not exist.
func describeMountError(err error) string {
	var parts []string
	for _, e := range unjoin(err) {
		text := e.Error()
		if resource, name := why.NotFound(e); name != "" {
			text = fmt.Sprintf("%s %s, which it mounts, does not exist", why.Kind(resource), name)
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}

// onlyAwaitsPredecessor reports whether every volume in mountErr waits for a terminating pod, which is normal.
func onlyAwaitsPredecessor(mountErr error) bool {
	isFailure := func(err error) bool { return !errors.Is(err, workload.ErrPredecessorStopping) }
	return mountErr != nil && !slices.ContainsFunc(unjoin(mountErr), isFailure)
}
