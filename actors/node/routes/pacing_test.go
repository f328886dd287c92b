package routes

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// Every sync begins by reading all kernel routes, which is costly with many nodes. After a kernel
// notification, the actor waits for a delay that grows with the cluster. Above manyNodes, changes of Nodes wait for
// that timer too. The delay is 0.5 ms per node, at least 50 ms (settleFor) and at most a second (settleMax). manyNodes
// is 100.
func TestChangesOfNodesShareAReadInLargeClusters(t *testing.T) {
	for _, c := range []struct {
		nodes  int
		delay  time.Duration
		shared bool
	}{
		{3, settleFor, false},
		{manyNodes, settleFor, false},
		{1000, 500 * time.Millisecond, true},
		{5000, settleMax, true},
	} {
		t.Run(fmt.Sprint(c.nodes), func(t *testing.T) {
			run(t, func(f *fixture) { // node "a" has no Node yet, so it wants no routes
				expectReads := func(when string, want int) {
					t.Helper()
					if f.reads != want {
						t.Errorf("%d reads %s, want %d", f.reads, when, want)
					}
					f.reads = 0
				}
				notify := func() {
					f.Edit(func(*pathset.Paths) {})
					f.Advance(0)
				}
				expectReads("at the start", 1)
				var all []*corev1.Node
				for i := range c.nodes {
					all = append(all, node(fmt.Sprint(i), 2, ""))
				}
				f.put(all...)
				expectReads("after the first change", 1)
				notify()
				f.Advance(c.delay - time.Nanosecond)
				expectReads("during the delay", 0)
				f.Advance(time.Nanosecond)
				expectReads("after the delay", 1)

				notify()
				f.put(node("0", 3, ""))
				if !c.shared {
					expectReads("after the second change", 1)
					return
				}
				f.put(node("0", 4, ""))
				expectReads("after two changes during the delay", 0)
				f.Advance(c.delay)
				expectReads("for both changes", 1)
				f.put(node("0", 5, ""))
				expectReads("for a change after a quiet period", 1)
			})
		})
	}
}

func TestASyncThatChangesNothingBacksOff(t *testing.T) {
	run(t, func(f *fixture) {
		f.forgetful, f.reads = true, 0
		f.put(node("a", 1, ""), node("b", 2, ""))
		if f.reads != maxWrites+1 {
			t.Errorf("%d reads before the backoff, want %d", f.reads, maxWrites+1)
		}
		f.forgetful = false
		f.Advance(retryMax)
		if paths, err := f.Read(t.Context()); err != nil || len(paths.Routes) != 1 {
			t.Errorf("got the routes %v and the error %v, want the route to node b", paths.Routes, err)
		}
	})
}
