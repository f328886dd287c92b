package images

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// A requester's new request replaces its previous one, so mistyped names do not leak memory.
func TestANameWithoutRequestsIsDropped(t *testing.T) {
	runWithSlowSources(t, func(k *actortest.Kit, sources *slowSources, s *state) {
		for _, name := range []string{"tpyo:1", "typo:1", "right:1"} {
			k.TellFrom("pod", findImage(name, corev1.PullNever))
		}
		if len(s.images) != 1 || s.images["right:1"] == nil {
			t.Errorf("the state has the images %v, want only right:1", s.images)
		}
		sources.lookupTime = time.Second
		k.TellFrom("pod", findImage("right:1", corev1.PullNever)) // again
		k.Root().Stop(k.PID("pod"))                               // during the lookup
		k.Advance(time.Second)
		if len(s.images)+len(s.requests) != 0 {
			t.Errorf("the state has %v and %v, want nothing", s.images, s.requests)
		}
	})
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
	runWithSlowSources(t, func(k *actortest.Kit, sources *slowSources, _ *state) {
		sources.present = container.Image{ID: "sha256:1", Pulled: map[string][]string{name: {container.Anyone}}}
		k.TellFrom("pod", findImage(name, corev1.PullAlways))
		k.TellFrom("user", pod.PullImage{Name: name})
		for range 2 {
			k.TellFrom("user", pod.PullImage{Name: name}) // the client repeats its request while it waits
			sources.finish <- struct{}{}
			synctest.Wait()
		}
		if started, cancelled := sources.takePulls(); started != "pull, repair" || cancelled != 0 {
			t.Errorf("started %q and cancelled %d, want the pod's pull and then one that repairs", started, cancelled)
		}
	})
}
