package podworker

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// checkpoint tracks the termination progress that is saved on disk, so that a restarted agent neither
// repeats finished preStop hooks and stop signals nor restarts the grace period.
type checkpoint struct {
	killAt  time.Time // the saved deadline
	entries int       // the number of saved hooks and signals
	writing bool
}

// saveCheckpoint saves the progress if it has changed. At most one write is in flight, and the next includes
// whatever changed meanwhile. Nothing is saved for a suspended pod, which a host shutdown stops only until the
// next boot.
func (s *state) saveCheckpoint(now time.Time) []effect {
	progress := pod.Ending{Left: s.termination.killAt.Sub(now)}
	for _, name := range s.containerNames {
		if s.children[name].preStopStarted {
			progress.Hooked = append(progress.Hooked, name)
		}
		if s.children[name].signaled {
			progress.Signaled = append(progress.Signaled, name)
		}
	}
	entries := len(progress.Hooked) + len(progress.Signaled)
	upToDate := s.checkpoint.killAt == s.termination.killAt && s.checkpoint.entries == entries
	if s.suspended() || s.checkpoint.writing || entries == 0 || upToDate {
		return nil
	}
	s.checkpoint = checkpoint{killAt: s.termination.killAt, entries: entries, writing: true}
	return []effect{writeCheckpoint{progress}}
}

// checkpointSaved handles the end of a write, whether or not it succeeded.
func (s *state) checkpointSaved(now time.Time) []effect {
	s.checkpoint.writing = false
	switch {
	case s.phase == stopping:
		return s.saveCheckpoint(now)
	case s.phase == removing && s.removal.next == cleanupFiles: // removal was waiting for the write
		return s.continueRemoval(now)
	}
	return nil
}

// checkpointLoaded resumes termination with the remaining grace period, or starts it if nothing was saved.
func (s *state) checkpointLoaded(m checkpointRead, now time.Time) []effect {
	if s.phase != stopping || s.termination.phase != loadingCheckpoint {
		return nil
	}
	left := s.grace()
	switch {
	case m.ok: // a checkpoint was saved
		left = min(left, m.end.Left)
		s.restoreCheckpoint(m.end)
		s.checkpoint.killAt = now.Add(left)
	case s.deleted() && s.requestedGrace() > 0:
		return s.withdraw() // remove the pod from its Services before its containers stop
	}
	return s.stopContainers(now.Add(left), now)
}

// restoreCheckpoint marks the containers whose preStop hook or stop signal preceded the restart.
func (s *state) restoreCheckpoint(end pod.Ending) {
	for _, name := range s.containerNames {
		c := s.children[name]
		if slices.Contains(end.Hooked, name) {
			c.preStopStarted = true
			s.checkpoint.entries++
		}
		if slices.Contains(end.Signaled, name) {
			c.signaled = true
			s.checkpoint.entries++
		}
	}
}
