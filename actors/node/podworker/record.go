package podworker

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// record is what is written down of a pod's ending, so that an agent's next life
// does not do it again.
type record struct {
	killAt  time.Time // as it is on disk
	marks   int       // and how many marks of who has had what
	writing bool
}

// save writes down what has been done to end the containers. One write at a
// time: the next holds what came meanwhile.
func (s *state) save(now time.Time) []effect {
	end := pod.Ending{Left: s.ending.killAt.Sub(now)}
	for _, name := range s.names {
		if s.children[name].hooked {
			end.Hooked = append(end.Hooked, name)
		}
		if s.children[name].signaled {
			end.Signaled = append(end.Signaled, name)
		}
	}
	done := len(end.Hooked) + len(end.Signaled)
	if s.suspended() || s.record.writing || done == 0 || s.record.killAt == s.ending.killAt && s.record.marks == done {
		return nil
	}
	s.record = record{killAt: s.ending.killAt, marks: done, writing: true}
	return []effect{saveEnding{end}}
}

// endingSaved: the record is on disk, as far as it can be.
func (s *state) endingSaved(now time.Time) []effect {
	s.record.writing = false
	switch {
	case s.phase == stopping:
		return s.save(now)
	case s.phase == removing && s.removal.next == theFiles: // they waited for it
		return s.proceed(now)
	}
	return nil
}

// endingLoaded says how far an earlier life has come, and what is left of its grace.
func (s *state) endingLoaded(m endingLoaded, now time.Time) []effect {
	if s.phase != stopping || s.ending.phase != recalling {
		return nil
	}
	left := s.grace()
	switch {
	case m.ok:
		left = min(left, m.end.Left)
		s.recall(m.end)
		s.record.killAt = now.Add(left)
	case s.deleted() && s.requestedGrace() > 0:
		return s.withdraw()
	}
	return s.stop(now.Add(left), now)
}

// recall takes what was written down in an agent's earlier life.
func (s *state) recall(end pod.Ending) {
	for _, name := range s.names {
		c := s.children[name]
		if slices.Contains(end.Hooked, name) {
			c.hooked = true
			s.record.marks++
		}
		if slices.Contains(end.Signaled, name) {
			c.signaled = true
			s.record.marks++
		}
	}
}
