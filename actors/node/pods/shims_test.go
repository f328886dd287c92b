package pods

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/runtime/container"
)

func TestAHungShimIsNamedInEventsAndWhy(t *testing.T) {
	runWithWeb(t, func(n *testNode, web *corev1.Pod) {
		for _, unresponsive := range []bool{false, true, true, false} {
			n.startListing()
			n.finishListing(container.Container{ID: "web.c.0", Pod: container.Pod{UID: "web"}, ShimUnresponsive: unresponsive})
			if r := n.actor.Why(api.KeyOf(web)); (r.Code == catalog.ShimUnresponsive) != unresponsive {
				t.Errorf("got %v, want ShimUnresponsive: %t", r, unresponsive)
			}
		}
		n.Tell(container.Event{Kind: container.ShimKilled, ContainerID: "web"})
		n.Advance(linger)
		got := map[string]int32{}
		for _, change := range n.takeCommit() {
			if e, ok := change.Object.(*corev1.Event); ok {
				got[e.Reason] = e.Count
			}
		}
		if want := map[string]int32{"ShimUnresponsive": 1, "ShimKilled": 1}; !maps.Equal(got, want) {
			t.Errorf("got the Events %v, want %v", got, want)
		}
	})
}
