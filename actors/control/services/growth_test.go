package services

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/growthtest"
)

// The bytes that one decision may allocate for each endpoint, with a margin for the allocator's size classes.
const (
	bytesPerAddress    = 60  // 48 in the Endpoints object, which is written whole, and a pointer
	bytesPerSliceEntry = 130 // 104 in the changed EndpointSlice, and a pointer
)

// reconciledCluster returns a cluster in which "web" has ready endpoints and, as in a rollout, a pod without an IP.
func reconciledCluster(t *testing.T, endpoints int) (testCluster, *state) {
	c := newTestCluster(t)
	for i := range endpoints {
		c.write(podOf("web", i, corev1.ConditionTrue))
	}
	starting := podOf("web", endpoints, corev1.ConditionFalse)
	starting.Status.PodIP = ""
	c.write(starting)
	s := c.newDecider()
	c.commit(decide(s))
	return c, s
}

// podEventCost measures the decision after one pod of "web" has become unready.
func podEventCost(c testCluster, s *state) growthtest.Cost {
	return growthtest.Measure(func() { c.write(podOf("web", 0, corev1.ConditionFalse)) }, func() {
		if changes := decide(s); len(changes) != 2 {
			c.t.Fatalf("%d changes, want the Endpoints and one EndpointSlice", len(changes))
		}
	})
}

// The Endpoints object lists every address. Up to sliceMax endpoints, so does the changed EndpointSlice.
func TestPodEventCostPerEndpoint(t *testing.T) {
	costAt := func(endpoints int) growthtest.Cost { return podEventCost(reconciledCluster(t, endpoints)) }
	growthtest.Linear(t, sliceMax/10, bytesPerAddress+bytesPerSliceEntry, costAt)
	growthtest.Linear(t, sliceMax, bytesPerAddress, costAt)
}

// The controller's own write causes another decision, which changes nothing.
func TestUnchangedServiceCostPerEndpoint(t *testing.T) {
	growthtest.Linear(t, sliceMax, bytesPerAddress, func(endpoints int) growthtest.Cost {
		_, s := reconciledCluster(t, endpoints)
		return growthtest.Measure(func() {}, func() {
			if changes := decide(s); len(changes) != 0 {
				t.Fatalf("%d changes, want none", len(changes))
			}
		})
	})
}

func TestPodEventCostDoesNotGrowApartFromEndpointsObject(t *testing.T) {
	growthtest.Flat(t, sliceMax, func(endpoints int) growthtest.Cost {
		const addressSize = 48
		cost := podEventCost(reconciledCluster(t, endpoints))
		cost.Bytes -= uint64(endpoints * addressSize)
		return cost
	})
}

func TestPodEventCostDoesNotGrowWithOtherApps(t *testing.T) {
	growthtest.Flat(t, 25, func(apps int) growthtest.Cost {
		c, s := reconciledCluster(t, 4)
		for i := range apps {
			app := fmt.Sprint("other-", i)
			c.write(serviceOf(app))
			c.write(podOf(app, 100+i, corev1.ConditionTrue))
		}
		return podEventCost(c, s)
	})
}
