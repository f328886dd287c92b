package containerworker

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	runtimeRetryMin = 500 * time.Millisecond // exponential backoff while the runtime is busy or unavailable
	runtimeRetryMax = 5 * time.Second
)

// phase is the container's lifecycle state.
type phase uint8

const (
	idle           phase = iota // waiting for pod.Run
	checking                    // inspecting a container that may be running
	waiting                     // for images, the sandbox, referenced objects or a retry
	creating                    // being created and started
	starting                    // running its postStart hook; not yet reported as running
	running                     // as last observed
	backingOff                  // exited, and restarts later
	ended                       // exited, and will not restart
	stoppedInPlace              // not running until a user starts it
)

func (p phase) String() string {
	return [...]string{"idle", "checking", "waiting", "making", "starting", "running", "backing off", "ended", "stopped"}[p]
}

// isRunning reports whether the container was running when last observed.
func (p phase) isRunning() bool { return p == starting || p == running }

// mayBeRunning also includes the phases in which the container's state is unknown.
func (p phase) mayBeRunning() bool { return p == checking || p == creating || p.isRunning() }

// state is the container worker's state machine, which doc.go describes. Its methods read no clock and do no I/O; they
// return effects for the actor to execute.
type state struct {
	machine pod.Machine   // the node's settings that shape its pods
	backoff time.Duration // before the second restart

	backoffFloor time.Duration // the lowest cap that a pod can set for its back-off

	pod     *corev1.Pod
	sources api.Sources // the objects that the pod references
	spec    *corev1.Container
	role    pod.Role // regular, init, sidecar or ephemeral

	phase           phase
	epoch           uint64              // incremented to invalidate pending timers, as on each phase change
	attempt         uint32              // of the current container, or of the next to be created
	observed        container.Container // of attempt, as last seen
	status          corev1.ContainerStatus
	nextWaiting     *corev1.ContainerStateWaiting // the back-off state to report after showFailureFor
	runtimeFailures int                           // consecutive transient failures
	hookEpoch       uint64                        // counts started hooks; results of earlier ones are ignored

	legacyIDs []string // container IDs that an earlier release reported; see exportStatus

	images      images
	sandbox     sandbox
	start       start
	watch       watch
	termination termination
	restarts    restarts
	resizing    resizing
	hold        hold
	lastImage   lastImage
}

// stage combines the phase with its sub-states, for the debug log.
type stage struct {
	phase  phase
	images imagePhase
	goal   goal
	end    terminationPhase
}

func (s *state) stage() stage {
	return stage{s.phase, s.images.phase, s.termination.goal, s.termination.phase}
}

// String returns the phase and the sub-states that are relevant to it.
func (s stage) String() string {
	text := s.phase.String()
	if s.phase == waiting {
		text += ", images " + s.images.String()
	}
	if s.goal != keepRunning {
		text += ", to " + s.goal.String()
	}
	if s.end != notTerminating {
		text += ", " + s.end.String()
	}
	return text
}

// setPhase changes the phase and invalidates its pending timers.
func (s *state) setPhase(p phase) {
	s.phase = p
	s.epoch++
	s.nextWaiting = nil
	s.start.configFailed = false
}

func (s *state) id() string { return pod.ContainerID(s.pod.UID, s.spec.Name, s.attempt) }

// retryRuntime schedules message m with the backoff for transient failures.
func (s *state) retryRuntime(m any) effect {
	s.runtimeFailures++
	return startTimer{backoff.Delay(s.runtimeFailures, runtimeRetryMin, runtimeRetryMax), m}
}

// isTransient reports whether err means that the runtime is unavailable or busy.
func isTransient(err error) bool {
	return errors.Is(err, container.ErrGone) || errors.Is(err, container.ErrBusy)
}

// buildReport returns the report for the pod worker. That worker numbers its requests to run in a sandbox
// (pod.Enter) and to vacate it (pod.Leave). Lost is the number of an Enter whose sandbox turned out to be missing,
// and Left acknowledges a Leave once the container has stopped.
func (s *state) buildReport() pod.ContainerReport {
	live := s.phase.mayBeRunning()
	stopping := s.termination.goal == stopPermanently
	r := pod.ContainerReport{
		Status:   s.exportStatus(),
		Over:     s.phase == ended && !stopping,
		Lost:     s.sandbox.lostSeq,
		All:      s.restarts.awaitsRestartAll,
		Stopped:  stopping && !live,
		Hooked:   stopping && s.termination.preStopStarted,
		Signaled: stopping && (s.termination.phase == signalDelivered || !live),
		ID:       s.observed.ID,
		Since:    s.watch.startedAt,
		Adopted:  s.watch.startedAt.IsZero(),
		Ending:   s.termination.goal != keepRunning,
		Heals:    s.restarts.replacesUnhealthy,
	}
	if s.stopsOnRequest() {
		r.Status.Ready = false
	}
	if r.Adopted {
		r.Since = s.observed.StartedAt
	}
	if !live {
		r.Left = s.sandbox.leftSeq
	}
	if r.Status.Resources != nil {
		s.setResources(&r.Status)
	}
	if s.phase.isRunning() {
		r.ImageProbe = pod.ImageProbe(s.observed.Healthcheck)
		// For in-place resizing, report the resources that the container has now, and why a resize cannot be applied.
		grant := s.resizing.actual
		r.Grant, r.Hitch = &grant, s.resizing.lastError
	}
	return r
}
