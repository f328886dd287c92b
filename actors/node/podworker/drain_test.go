package podworker

import (
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/netproxy/ingress"
)

func TestTheStopSignalWaitsForTheIngressWithinTheGracePeriod(t *testing.T) {
	at := func(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }
	shorten := func(s *state, grace int64) []effect {
		s.pod.DeletionGracePeriodSeconds = &grace
		return s.handleDeletion(at(1))
	}
	for name, c := range map[string]struct {
		step   func(*state) []effect
		phase  terminationPhase
		killAt time.Time
	}{
		"requests remain":         {func(s *state) []effect { s.drained(ingress.Drained{}, at(1)); return s.drainAgain(s.epoch, at(27)) }, draining, at(30)},
		"requests have finished":  {func(s *state) []effect { return s.drained(ingress.Drained{Done: true}, at(5)) }, stoppingContainers, at(30)},
		"two seconds are left":    {func(s *state) []effect { return s.drainAgain(s.epoch, at(28)) }, stoppingContainers, at(30)},
		"a shorter grace period":  {func(s *state) []effect { return shorten(s, 10) }, draining, at(11)},
		"a deletion without wait": {func(s *state) []effect { return shorten(s, 0) }, stoppingContainers, at(3)},
	} {
		s := scene(stopping, "main a started")
		s.hasIngress, s.termination.phase, s.pod.Status.PodIP = true, withdrawing, "10.244.0.5"
		s.pod.DeletionTimestamp, s.pod.DeletionGracePeriodSeconds = &metav1.Time{Time: at(30)}, new(int64(30))
		s.withdrawn(noon)
		asks := slices.ContainsFunc(c.step(s), func(e effect) bool { _, ok := e.(requestDrain); return ok })
		if s.termination.phase != c.phase || !s.termination.killAt.Equal(c.killAt) || asks != (c.phase == draining) {
			t.Errorf("%s: %s until %s, asks %t", name, s.termination.phase, s.termination.killAt, asks)
		}
	}
}
