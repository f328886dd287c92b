package containerworker

import (
	"time"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// replaceQuietly is how long a replacement may take before the old container's exit is reported.
const replaceQuietly = time.Second

// replaceOverdue is the timer of replaceQuietly for the container of an attempt.
type replaceOverdue struct{ attempt uint32 }

// replace starts the successor of a container that was stopped because its definition changed.
//
// kubelet stops the old container and starts the new one in one sync, so the status goes from one
// running container to the next and the pod stays Ready. replace does the same if the new
// container is ready as soon as it runs. Otherwise, and when the start fails or is slow, it reports
// the exit, so that Services stop sending traffic to the pod.
func (s *state) replace() []effect {
	s.restarts.streak = 0
	if s.spec.StartupProbe != nil || s.hasProbe(pod.Readiness) || s.hasPostStart() {
		return s.restart()
	}
	todo := s.nextAttempt()
	return append(todo, startTimer{replaceQuietly, replaceOverdue{s.attempt}})
}

// replaceOverdue reports the old container's exit if its successor is not running yet.
func (s *state) replaceOverdue(attempt uint32) []effect {
	if attempt != s.attempt || s.phase == running {
		return nil
	}
	return []effect{reportStatus{}}
}
