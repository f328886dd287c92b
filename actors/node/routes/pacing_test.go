package routes

import (
	"fmt"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// Every sync begins by reading all kernel routes (the effect read), which is costly with many nodes. After a kernel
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
			s := newState("own") // has no Node yet, so it wants no routes
			for i := range c.nodes {
				s.nodes[fmt.Sprint(i)] = pathset.Machine{Addr: netip.MustParseAddr("192.0.2.1")}
			}
			expect := func(what string, got []effect, want ...effect) {
				t.Helper()
				if !reflect.DeepEqual(got, want) {
					t.Fatalf("%s: effects %#v, want %#v", what, got, want)
				}
			}
			expect("first change", s.desiredChanged(), read{})
			s.readDone(seen{paths: pathset.None()})
			expect("kernel notification", s.kernelChanged(), wait{c.delay})
			if !c.shared {
				expect("second change", s.desiredChanged(), read{})
				return
			}
			expect("second change", s.desiredChanged())
			expect("third change", s.desiredChanged())
			expect("timer", s.readDue(), read{})
			s.readDone(seen{paths: pathset.None()})
			expect("change after a quiet period", s.desiredChanged(), read{})
		})
	}
}
