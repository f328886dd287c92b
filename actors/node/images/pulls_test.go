package images

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
)

func TestAStuckPullDelaysOnlyItsPodAfterARestart(t *testing.T) {
	runWithSlowSources(t, func(k *actortest.Kit, sources *slowSources, _ *state) {
		sources.stuck = true
		defer close(sources.finish)
		k.Play("other", nil)
		startsPull := func(requester, image string) bool {
			request := findImage(image, corev1.PullIfNotPresent)
			request.Pod.UID = types.UID(requester)
			k.TellFrom(requester, request)
			k.Advance(time.Second)
			started, _ := sources.takePulls()
			return started != ""
		}
		if !startsPull("pod", "app:1") {
			t.Fatal("the first pull did not start")
		}
		k.Crash()
		if startsPull("pod", "app:1") {
			t.Error("the pull was repeated before it had returned")
		}
		if !startsPull("other", "other:1") {
			t.Error("another pod's pull did not start")
		}
	})
}
