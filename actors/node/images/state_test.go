package images

import (
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
)

// These tests call the images actor's state machine: find is a request for an image, and lookupDone the result of
// looking for it on the node.

// A requester's new request replaces its previous one, so mistyped names do not leak memory.
func TestANameWithoutRequestsIsDropped(t *testing.T) {
	s, noon := newState(GC{}), time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	who := actor.NewPID("here", "web/c")
	for _, name := range []string{"tpyo:1", "typo:1", "right:1"} {
		s.find(&request{requester: who, name: name, policy: "Never"})
		s.lookupDone(looked{name: name, err: container.ErrNotFound}, noon)
	}
	if len(s.images) != 1 || s.images["right:1"] == nil {
		t.Errorf("the state has the images %v, want only right:1", s.images)
	}
	s.find(&request{requester: who, name: "right:1", policy: "Never"}) // again
	s.requesterStopped(who, noon)
	s.lookupDone(looked{name: "right:1", err: container.ErrNotFound}, noon)
	if len(s.images)+len(s.requests) != 0 {
		t.Errorf("the state has %v and %v, want nothing", s.images, s.requests)
	}
}

// The disk has no free space, so garbage collection removes every image that it can.
func TestAnImageThatAContainerMountsIsInUse(t *testing.T) {
	s, noon := newState(GC{}), time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	got := s.selectGarbage(survey{
		disk:       container.Disk{Size: 100},
		images:     []container.Image{{ID: "runs", Size: 1}, {ID: "mounted", Size: 1}, {ID: "unused", Size: 1}},
		containers: []container.Container{{ImageID: "runs", Mounted: []string{"mounted"}}},
	}, noon)
	if !slices.Equal(got.ids, []string{"unused"}) {
		t.Errorf("removed: %v", got.ids)
	}
}

// A user's pull also repairs a damaged image, so it cannot share a pod's ordinary pull.
func TestOnlyAManualPullRepairs(t *testing.T) {
	const name = "docker.io/library/app:1"
	s, now := newState(GC{}), time.Unix(0, 0)
	present := container.Image{ID: "sha256:1", Pulled: map[string][]string{name: {container.Anyone}}}
	auths := []container.Auth{{}}
	s.find(&request{requester: actor.NewPID("", "pod"), name: name, policy: corev1.PullAlways, auths: auths})
	s.lookupDone(looked{name: name, image: present}, now)
	for range 2 { // the client repeats its request while it waits
		s.find(&request{requester: actor.NewPID("", "user"), name: name, manual: true, auths: auths})
		s.lookupDone(looked{name: name, image: present}, now)
	}
	if pulls := s.images[name].pulls; len(pulls) != 2 || pulls[0].repair || !pulls[1].repair || pulls[1].number != 2 {
		t.Errorf("want the pod's pull and then one that repairs, got %+v", pulls)
	}
}
