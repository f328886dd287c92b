package containerworker

import (
	"fmt"
	"time"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// relieve restarts the container because the node is under pressure. As in an eviction, the container gets no preStop
// hook and only the minimum grace period. As after a failed probe, it restarts whatever its exit code, with a back-off.
func (s *state) relieve(m pod.Relieve, now time.Time) []effect {
	if !s.phase.isRunning() || s.termination.goal != keepRunning || !pod.RestartsUnhealthy(s.pod, s.spec) {
		return nil
	}
	s.termination.lackedResource = m.Resource
	message := fmt.Sprintf("Stopping container %s, because the node is low on %s; it will be restarted", s.spec.Name, m.Resource)
	return append([]effect{reportStatus{}}, s.stopForRestart(stopUnhealthy, 0, now, message)...)
}
