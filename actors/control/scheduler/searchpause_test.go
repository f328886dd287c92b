package scheduler

import (
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api"
)

func TestPausesEndInOrder(t *testing.T) {
	start := time.Unix(0, 0)
	namespace, pod := namespaceKey("tenant"), api.Key{Resource: "pods", Namespace: "tenant", Name: "slow"}
	s := &state{pauses: searchPauses{namespace: start.Add(20 * time.Second), pod: start.Add(timeoutPause)}}
	s.expirePauses(start)
	if next := s.pauses.next(start); next != 20*time.Second || s.devicesChanged {
		t.Fatalf("the next pause ends in %v, and pods are requeued: %t; want 20s and false", next, s.devicesChanged)
	}
	later := start.Add(20 * time.Second)
	s.expirePauses(later)
	if s.pauses.has(namespace) || !s.devicesChanged {
		t.Error("the namespace's pods are not requeued after its pause")
	}
	if next := s.pauses.next(later); next != timeoutPause-20*time.Second {
		t.Errorf("the pod's pause ends in %v, want %v after its start", next, timeoutPause)
	}
}
