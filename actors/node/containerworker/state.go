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
	soon    = 500 * time.Millisecond // after "not yet", and while the runtime does not answer; doubles
	soonMax = 5 * time.Second
)

// phase is where the container stands.
type phase uint8

const (
	idle       phase = iota // nothing is known yet
	checking                // asks the runtime how one stands that may run
	waiting                 // shall run, and lacks its images, its sandbox, what it refers to, or a moment
	making                  // is being created and started
	starting                // runs, and does not count as running before its hook after the start is through
	running                 // runs, as far as anybody heard
	backingOff              // has ended, and runs again later
	ended                   // has ended and will not run again
)

func (p phase) String() string {
	return [...]string{"idle", "checking", "waiting", "making", "starting", "running", "backing off", "ended"}[p]
}

// up tells whether the container runs, as far as anybody heard.
func (p phase) up() bool { return p == starting || p == running }

// live tells whether something may run.
func (p phase) live() bool { return p == checking || p == making || p.up() }

// state is a container's worker's whole memory. Its methods read no clock and
// do no I/O; they return what must happen next. This is its life, with the file
// that tells of each way:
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
// What brings it from running to its end is in end.go; who wants that, in
// probe.go (a probe failed), hooks.go (the hook after its start failed),
// revise.go (its definition changed), resize.go (it gets other resources, and
// wants to start again for them) and end.go (it has to stop, or to leave its
// sandbox). checkpoint.go defines what survives a restart of the worker.
type state struct {
	machine pod.Machine
	backoff time.Duration // before the second restart

	pod     *corev1.Pod
	sources api.Sources // what the pod refers to
	spec    *corev1.Container
	role    pod.Role

	phase   phase
	turn    uint64              // of the phase: timers of an earlier one mean nothing
	attempt uint32              // of the container that there is, or that is made next
	fact    container.Container // of attempt, as last seen
	status  corev1.ContainerStatus
	next    *corev1.ContainerStateWaiting // what it shows in a moment
	stalls  int                           // times in a row that it had to wait for a moment
	hooks   uint64                        // begun: answers of an earlier one mean nothing

	legacyIDs []string // container IDs that an earlier release reported; see exportStatus

	images   images
	sandbox  sandbox
	start    start
	watch    watch
	ending   ending
	restarts restarts
	resizing resizing
}

// stage is where a container stands, in the words of its parts.
type stage struct {
	phase  phase
	images imagePhase
	goal   goal
	end    endPhase
}

func (s *state) stage() stage {
	return stage{s.phase, s.images.phase, s.ending.goal, s.ending.phase}
}

// String is the phase, with what else matters in it.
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

// turned begins a new phase: timers of the last one are void.
func (s *state) turned(p phase) {
	s.phase = p
	s.turn++
	s.next, s.start.unset = nil, false
}

func (s *state) id() string { return pod.ContainerID(s.pod.UID, s.spec.Name, s.attempt) }

// stall goes on in a moment, which is longer each time.
func (s *state) stall(m any) effect {
	s.stalls++
	return wait{mailbox.Pause(s.stalls, soon, soonMax), m}
}

// passing tells whether an error is of the runtime as a whole, or of a moment.
func passing(err error) bool {
	return errors.Is(err, container.ErrGone) || errors.Is(err, container.ErrBusy)
}

// view is what the pod's worker is told.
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
