package podworker

import "github.com/troupe-sh/troupe/runtime/pod"

// relieve passes a restart for node pressure to the containers, unless they are stopping anyway.
func (s *state) relieve(m pod.Relieve) []effect {
	if s.phase != preparing && s.phase != active {
		return nil
	}
	return s.broadcast(m)
}
