package containerworker

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	soon    = 500 * time.Millisecond // exponential backoff while the runtime is busy or unavailable
	soonMax = 5 * time.Second
)

// phase is the container's lifecycle state.
type phase uint8

const (
	idle       phase = iota // waiting for pod.Run
	checking                // inspecting a container that may be running
	waiting                 // for images, the sandbox, referenced objects or a retry
	making                  // being created and started
	starting                // running its postStart hook; not yet reported as running
	running                 // as last observed
	backingOff              // exited, and restarts later
	ended                   // exited, and will not restart
)

func (p phase) String() string {
	return [...]string{"idle", "checking", "waiting", "making", "starting", "running", "backing off", "ended"}[p]
}

// isRunning reports whether the container was running when last observed.
func (p phase) up() bool { return p == starting || p == running }

// mayBeRunning also includes the phases in which the container's state is unknown.
func (p phase) live() bool { return p == checking || p == making || p.up() }

// state is the container worker's state machine. Its methods read no clock and do no I/O; they return effects for
// the worker to execute. The transitions are:
//
//	from         to           when
//	idle         running      one of the agent's earlier life runs             begin.go
//	             starting     its postStart hook was interrupted               begin.go
//	             checking     there is one that has ended                      begin.go
//	             waiting      there is none, or one that was never started     begin.go
//	             ended        it has ended for good in an earlier life         begin.go
//	waiting      making       images, sandbox and sources are there            start.go
//	making       starting     it runs and has a hook after its start           start.go
//	             running      it runs                                          start.go
//	             checking     it was made, and whether it runs is not known    start.go
//	             waiting      it could not be made                             start.go
//	checking     running      it runs after all, or starting as above          run.go
//	             waiting      it was never started                             run.go
//	starting     running      the hook is through                              hooks.go
//	live         backingOff   it has ended, and runs again after a while       restart.go
//	             waiting      it has ended, and runs again at once             restart.go
//	             ended        it has ended, and does not run again             restart.go
//	backingOff   waiting      the while is over, or it has another image       restart.go, revise.go
//	ended        waiting      an init container is to run in the next sandbox  end.go
//	not live     ended        it is told to stop                               end.go
//
// end.go stops a running container. The causes are in probe.go (a failed probe), hooks.go (a failed postStart
// hook), revise.go (a changed spec), resize.go (a resize that requires a restart) and end.go (pod termination or a
// new sandbox). checkpoint.go defines what survives a restart of the worker.
type state struct {
	machine pod.Machine
	backoff time.Duration // before the second restart

	pod     *corev1.Pod
	sources api.Sources // the objects that the pod references
	spec    *corev1.Container
	role    pod.Role

	phase   phase
	turn    uint64              // incremented to invalidate pending timers, as on each phase change
	attempt uint32              // of the current container, or of the next to be created
	fact    container.Container // of attempt, as last seen
	status  corev1.ContainerStatus
	next    *corev1.ContainerStateWaiting // the back-off state to report after showFailureFor
	stalls  int                           // consecutive transient failures
	hooks   uint64                        // counts started hooks; results of earlier ones are ignored

	legacyIDs []string // container IDs that an earlier release reported; see exportStatus

	images   images
	sandbox  sandbox
	start    start
	watch    watch
	ending   ending
	restarts restarts
	resizing resizing
}

// stage combines the phase with its sub-states, for the debug log.
type stage struct {
	phase  phase
	images imagePhase
	goal   goal
	end    endPhase
}

func (s *state) stage() stage {
	return stage{s.phase, s.images.phase, s.ending.goal, s.ending.phase}
}

// String returns the phase and the sub-states that are relevant to it.
func (s stage) String() string {
	text := s.phase.String()
	if s.phase == waiting {
		text += ", images " + s.images.String()
	}
	if s.goal != keep {
		text += ", to " + s.goal.String()
	}
	if s.end != unasked {
		text += ", " + s.end.String()
	}
	return text
}

// setPhase changes the phase and invalidates its pending timers.
func (s *state) turned(p phase) {
	s.phase = p
	s.turn++
	s.next, s.start.unset = nil, false
}

func (s *state) id() string { return pod.ContainerID(s.pod.UID, s.spec.Name, s.attempt) }

// retryRuntime schedules message m with the backoff for transient failures.
func (s *state) stall(m any) effect {
	s.stalls++
	return wait{mailbox.Pause(s.stalls, soon, soonMax), m}
}

// isTransient reports whether err means that the runtime is unavailable or busy.
func passing(err error) bool {
	return errors.Is(err, container.ErrGone) || errors.Is(err, container.ErrBusy)
}

// buildReport returns the report for the pod worker.
func (s *state) view() pod.ContainerReport {
	live, stopping := s.phase.live(), s.ending.goal == stop
	r := pod.ContainerReport{
		Status:   s.exportStatus(),
		Over:     s.phase == ended && !stopping,
		Lost:     s.sandbox.lost,
		All:      s.restarts.all,
		Stopped:  stopping && !live,
		Hooked:   stopping && s.ending.hooked,
		Signaled: stopping && (s.ending.phase == notified || !live),
		ID:       s.fact.ID,
		Since:    s.watch.since,
		Adopted:  s.watch.since.IsZero(),
		Ending:   s.ending.goal != keep,
		Heals:    s.restarts.heals,
	}
	if r.Adopted {
		r.Since = s.fact.StartedAt
	}
	if !live {
		r.Left = s.sandbox.left
	}
	if r.Status.Resources != nil {
		s.allot(&r.Status)
	}
	if s.phase.up() {
		grant := s.resizing.grant
		r.Grant, r.Hitch = &grant, s.resizing.hitch
	}
	return r
}
