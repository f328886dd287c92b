package cgroup

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"k8s.io/utils/cpuset"
)

// The host has four cores with two hyperthreads each. Pods request exclusive CPUs at random. A pod gets all that it
// requests, or none if too few are free, and never moves because of another pod. CPU 0 always stays shared.
func TestNoCoreHasTwoOwners(t *testing.T) {
	all := []cpuset.CPUSet{cpuset.New(0, 4), cpuset.New(1, 5), cpuset.New(2, 6), cpuset.New(3, 7)}
	// a gets the sibling of the shared CPU 0, whose core is split anyway, and b gets a whole core. nil means that there
	// are no previous assignments. Whole cores are taken from the end of the list.
	if exclusive, _ := assignCPUs(all, map[string]int{"a": 1, "b": 2}, nil); exclusive["a"].String() != "4" || exclusive["b"].String() != "3,7" {
		t.Errorf("cores are split without need: %v", exclusive)
	}
	random := rand.New(rand.NewPCG(1, 2))
	wants, exclusive := map[string]int{}, map[string]cpuset.CPUSet{}
	for range 2000 {
		changed, previous := fmt.Sprint(random.IntN(5)), exclusive
		if wants[changed] = random.IntN(4); random.IntN(4) == 0 {
			delete(wants, changed)
		}
		var shared cpuset.CPUSet
		exclusive, shared = assignCPUs(all, wants, previous)
		seen := shared.List()
		for pod, n := range wants {
			seen = append(seen, exclusive[pod].List()...)
			switch has := exclusive[pod]; {
			case has.Size() != n && (!has.IsEmpty() || n < shared.Size()):
				t.Fatalf("%s wants %d and has %s, while %s are shared", pod, n, has, shared)
			case pod != changed && !previous[pod].IsEmpty() && !has.Equals(previous[pod]):
				t.Fatalf("%s has moved from %s to %s", pod, previous[pod], has)
			}
		}
		if slices.Sort(seen); !slices.Equal(seen, []int{0, 1, 2, 3, 4, 5, 6, 7}) || !shared.Contains(0) {
			t.Fatalf("requests %v got %v, and %s are shared; want each CPU once, and CPU 0 shared", wants, exclusive, shared)
		}
	}
}
