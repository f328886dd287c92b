package podworker

import (
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// After a deleted pod has left the Service rules (withdrawn), its worker waits for the ingress's requests in flight
// (draining). That counts against the 30 s grace period, and ends when two seconds are left. killAt is the time of
// SIGKILL. shorten sets a new grace period at second 1, so 10 s end at second 11, and zero, which is raised to 2 s, at
// second 3. stateWith (state_test.go) builds a stopping pod with one running container.
func TestTheStopSignalWaitsForTheIngressWithinTheGracePeriod(t *testing.T) {
	second := func(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }
	shorten := func(s *state, grace int64) []effect {
		s.pod.DeletionGracePeriodSeconds = &grace
		return s.handleDeletion(second(1))
	}
	for name, c := range map[string]struct {
		step   func(*state) []effect
		phase  terminationPhase
		killAt time.Time
	}{
		"requests remain": {func(s *state) []effect {
			s.drained(ingress.Drained{}, second(1))
			return s.drainAgain(second(27))
		}, draining, second(30)},
		"requests have finished":  {func(s *state) []effect { return s.drained(ingress.Drained{Done: true}, second(5)) }, stoppingContainers, second(30)},
		"two seconds are left":    {func(s *state) []effect { return s.drainAgain(second(28)) }, stoppingContainers, second(30)},
		"a shorter grace period":  {func(s *state) []effect { return shorten(s, 10) }, draining, second(11)},
		"a deletion without wait": {func(s *state) []effect { return shorten(s, 0) }, stoppingContainers, second(3)},
	} {
		s := stateWith(stopping, "main a started")
		s.hasIngress, s.termination.phase, s.pod.Status.PodIP = true, withdrawing, "10.244.0.5"
		s.pod.DeletionTimestamp, s.pod.DeletionGracePeriodSeconds = &metav1.Time{Time: second(30)}, new(int64(30))
		s.withdrawn(noon)
		requestsDrain := slices.ContainsFunc(c.step(s), func(e effect) bool { _, ok := e.(requestDrain); return ok })
		if s.termination.phase != c.phase || !s.termination.killAt.Equal(c.killAt) || requestsDrain != (c.phase == draining) {
			t.Errorf("%s: %s until %s (requests a drain: %t), want %s until %s",
				name, s.termination.phase, s.termination.killAt, requestsDrain, c.phase, c.killAt)
		}
	}
}
