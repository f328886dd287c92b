package podworker

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const (
	// Exponential backoff while the runtime is unavailable or not ready.
	runtimeRetryMin = 200 * time.Millisecond
	runtimeRetryMax = 5 * time.Second

	retryMin      = time.Second // exponential backoff after other failures
	retryMax      = 2 * time.Minute
	volumeTimeout = time.Minute // after this, a request to the volumes actor is presumed lost
)

// phase is the pod's lifecycle state on this node. It is not the Pod's status.phase.
type phase uint8

const (
	idle       phase = iota // waiting for pod.Keep, the initial message
	preparing               // the sandbox and volumes are being set up
	active                  // the container workers run and restart their containers
	recreating              // the containers are stopping, so that the pod can restart
	finishing               // all containers have exited, and the final status is being written
	stopping                // the containers are being terminated
	removing                // the sandbox, volumes and files are being removed
	cleanedUp               // nothing remains, except the logs of a pod that is not deleted
)

func (p phase) String() string {
	return [...]string{"idle", "preparing", "active", "recreating", "finishing", "stopping", "removing", "cleaned up"}[p]
}

// state is the pod worker's state machine. Its methods read no clock and do no I/O; they return effects for
// the worker to execute. The transitions are:
//
//	from        to          when                                               file
//	idle        preparing   the pod should run                                 adopt.go
//	            recreating  its sandbox broke while no worker was running      adopt.go
//	            stopping    the pod is deleted                                 adopt.go
//	            removing    it is terminal, or deleted with nothing to stop    adopt.go
//	preparing   active      the sandbox is ready, the volumes are mounted,     sandbox.go
//	                        the devices are prepared                           devices.go
//	                        and the NetworkPolicies are enforced               isolation.go
//	active      recreating  the sandbox is broken, or all containers restart   sandbox.go
//	recreating  preparing   all containers have stopped                        sandbox.go
//	these three finishing   all containers have exited and will not restart    termination.go
//	            stopping    the main containers have, or the pod is deleted    termination.go
//	                        or activeDeadlineSeconds has expired               deadline.go
//	                        or the host is shutting down                       shutdown.go
//	stopping    finishing   all have stopped, and the pod is not deleted       termination.go
//	            removing    all have stopped, and the pod is deleted           termination.go
//	finishing   removing    the final status is stored, or the pod is deleted  removal.go, termination.go
//	removing    cleanedUp   nothing is left to remove                          removal.go
//	cleanedUp   removing    the pod is deleted, or leftovers were found        termination.go, resync.go
//
// See resize.go for in-place resize, order.go for the containers' start and stop order, and children.go for
// the protocol with the container workers. docs/internals/extending.md shows how to change this package.
type state struct {
	machine    pod.Machine // facts about this node
	hasIngress bool        // the node tree has an ingress actor
	instance   uint64      // distinguishes this worker from its predecessors; sent in pod.Hello

	pod     *corev1.Pod
	sources api.Sources // the objects that the pod references
	gone    bool        // the Pod was removed from the API or failed externally; no status is reported
	failure pod.Failure // why this worker is failing the pod, if it is

	phase           phase
	epoch           uint64 // incremented to invalidate pending timers and results, as on each phase change
	runtimeFailures int    // consecutive calls that found the runtime unavailable

	children       map[string]*child
	containerNames []string // the keys of children, in spec order
	probes         []*prober

	sandbox       sandbox
	isolation     isolation
	volumes       volumes
	devices       devices
	termination   termination
	checkpoint    checkpoint
	removal       removal
	resize        resize
	shutdown      hostShutdown
	armedDeadline time.Time           // when the activeDeadlineSeconds timer fires
	activeFor     wallclock.Countdown // since the status's startTime

	lastStatus   *corev1.PodStatus // as last reported
	sentReport   uint64            // the sequence number of the last status report
	overwritten  bool              // the stored status is no longer lastStatus
	storedReport uint64            // the highest sequence number that the control plane has stored
}

func (s *state) setPhase(p phase) {
	s.phase = p
	s.epoch++
}

// stage combines the phase with its sub-states, for the debug log and for the time of the last progress.
type stage struct {
	phase       phase
	sandbox     sandboxPhase
	volumes     volumesPhase
	termination terminationPhase
	removal     cleanupStep
}

func (s *state) stage() stage {
	return stage{s.phase, s.sandbox.phase, s.volumes.phase, s.termination.phase, s.removal.next}
}

// String returns the phase and the sub-states that are relevant to it.
func (s stage) String() string {
	switch s.phase {
	case preparing:
		return s.phase.String() + ", sandbox " + s.sandbox.String() + ", volumes " + s.volumes.String()
	case stopping:
		return s.phase.String() + ", " + s.termination.String()
	case removing:
		return s.phase.String() + " " + s.removal.String()
	}
	return s.phase.String()
}

// deleted reports whether the pod must be removed from the node.
func (s *state) deleted() bool { return s.gone || s.pod.DeletionTimestamp != nil }

func retryDelay(n int) time.Duration { return backoff.Delay(n, retryMin, retryMax) }

// retryRuntime schedules message m with the backoff for an unavailable runtime.
func (s *state) retryRuntime(m any) effect {
	s.runtimeFailures++
	return wait{backoff.Delay(s.runtimeFailures, runtimeRetryMin, runtimeRetryMax), m}
}
