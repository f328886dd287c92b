//go:build !race

// The race detector changes the number of allocations.

package dashboard_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/growthtest"
	"github.com/troupe-sh/troupe/messages"
)

// A page's size and allocations stay bounded with 10,000 pods. newWorld (world_test.go) is an empty fake cluster. Every
// tenth pod fails, so 9,000 are available, and each pod has an actor (its controller in the agent). The app map lists 3
// pods and counts the rest. Pages separate thousands with U+202F, a narrow space.
func TestTenThousandPods(t *testing.T) {
	w := newWorld(t)
	w.put(w.node("n1", corev1.ConditionTrue))
	d, rs := w.deployment("web", 10_000, 9_000)
	all := []api.Object{d, rs}
	for i := range 10_000 {
		p := w.pod("default", fmt.Sprintf("web-%05d", i), "n1", rs)
		if i%10 == 0 {
			waits(p, "ErrImagePull", "not found", w.ago(time.Hour))
		}
		all = append(all, p)
	}
	w.put(all...)
	w.actors["n1"] = []*messages.Actor{{Path: "control", State: "Running"}, {Path: "control/pods", State: "Running"}}
	for i := range 10_000 {
		w.actors["n1"] = append(w.actors["n1"], &messages.Actor{Path: fmt.Sprintf("control/pods/default.web-%05d", i), Kind: "control/pods/*", State: "Running"})
	}
	for path, wanted := range map[string]string{
		"": "1\u202f000 not ready", "pods": "of 10\u202f000", "pods?q=web-099&sort=state": "web-09900", "find?q=web": "10\u202f000",
		"actors": "10000 Running", "actors?at=control/pods": "of 10\u202f000", "object?of=deployments.apps/default/web": "9000",
		"object?of=replicasets.apps/default/web-5d9f8c7b6": "10\u202f000", "app?of=deployments.apps/default/web": "9\u202f997 more pods", "object?of=nodes/n1": "10\u202f000",
	} {
		shows(t, w.get(path).Body.String(), wanted) // also caches the decoded objects
		var size int
		taken := testing.AllocsPerRun(1, func() { size = w.get(path).Body.Len() })
		if size > 100_000 || taken > 125_000 {
			t.Errorf("%s: %d bytes, made with %.0f allocations", path, size, taken)
		}
		t.Logf("%s: %d bytes, %.0f allocations", path, size, taken)
	}
}

// All apps share one namespace and one Ingress, so a search through either for each app would be quadratic.
func TestTheOverviewGrowsNoFasterThanTheApps(t *testing.T) {
	cost := func(apps int) growthtest.Cost {
		w := newWorld(t)
		var names []string
		for i := range apps {
			names = append(names, fmt.Sprint("tier", i))
			w.addTier(names[i], 1, "")
		}
		w.addStore(names...)
		shows(t, w.get("").Body.String(), fmt.Sprint("1 to 50 of ", apps))
		return growthtest.Measure(func() {}, func() { w.get("") })
	}
	small, large := cost(60), cost(600)
	if large.Allocations > 10*small.Allocations || large.Bytes > 10*small.Bytes {
		t.Errorf("60 apps cost %+v and 600 cost %+v, want at most ten times as much", small, large)
	}
}
