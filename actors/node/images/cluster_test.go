package images

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// An image that was pushed to the cluster has an entry in its catalog, and is pulled from other nodes.

// Whenever the entry changes, the running pull is cancelled and one from the new source starts. The empty entry
// stands for the image registry.
func TestAPushReplacesAPullFromTheRegistry(t *testing.T) {
	runWithSlowSources(t, func(k *actortest.Kit, sources *slowSources, s *state) {
		k.TellFrom("pod", findImage("web:1", corev1.PullIfNotPresent))
		first, second := imagecatalog.Entry{Name: "web:1", Manifest: "1"}, imagecatalog.Entry{Name: "web:1", Manifest: "2"}
		for _, step := range []struct {
			what    string
			entry   imagecatalog.Entry
			started string
			stopped int
		}{
			{"not pushed", imagecatalog.Entry{}, "pull", 0},
			{"pushed", first, "fetch 1", 1},
			{"another image was pushed", first, "", 0},
			{"pushed again", second, "fetch 2", 1},
			{"removed", imagecatalog.Entry{}, "pull", 1},
		} {
			sources.entry = step.entry
			k.Tell(pod.ImagesLoaded{})
			if started, stopped := sources.takePulls(); started != step.started || stopped != step.stopped || s.running != 1 {
				t.Errorf("%s: started %v, stopped %d, %d running", step.what, started, stopped, s.running)
			}
		}
	})
}

type protectsOne struct{ Cluster }

func (protectsOne) Protected(context.Context) (map[string]bool, error) {
	return map[string]bool{"needed": true}, nil
}

// The cluster protects images that must be kept although no local container uses them. protect's last argument is
// whether there is disk pressure. Without it, the costly lookup is skipped, and all images count as protected.
func TestProtectedImagesSurviveDiskPressure(t *testing.T) {
	s := newState(GC{})
	s.gcWaiters = []*actor.PID{actor.NewPID("here", "eviction")}
	v := survey{disk: container.Disk{Size: 100, Free: 50}, images: []container.Image{{ID: "needed"}, {ID: "spare"}}}
	if got, want := s.selectGarbage(v.protect(t.Context(), protectsOne{}, s.gc, true), time.Now()).ids, []string{"spare"}; !slices.Equal(got, want) {
		t.Errorf("removed %v, want %v", got, want)
	}
	if got := s.selectGarbage(v.protect(t.Context(), protectsOne{}, s.gc, false), time.Now()).ids; len(got) != 0 {
		t.Errorf("after a survey from before the pressure began: removed %v, want none", got)
	}
}
