package cgroup

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"k8s.io/utils/cpuset"
)

func TestNoCoreHasTwoOwners(t *testing.T) {
	all := []cpuset.CPUSet{cpuset.New(0, 4), cpuset.New(1, 5), cpuset.New(2, 6), cpuset.New(3, 7)}
	if own, _ := assignCPUs(all, map[string]int{"a": 1, "b": 2}, nil); own["a"].String() != "4" || own["b"].String() != "3,7" {
		t.Errorf("cores are split without need: %v", own)
	}
	dice := rand.New(rand.NewPCG(1, 2))
	wants, own := map[string]int{}, map[string]cpuset.CPUSet{}
	for range 2000 {
		changed, had := fmt.Sprint(dice.IntN(5)), own
		if wants[changed] = dice.IntN(4); dice.IntN(4) == 0 {
			delete(wants, changed)
		}
		var shared cpuset.CPUSet
		own, shared = assignCPUs(all, wants, had)
		seen := shared.List()
		for pod, n := range wants {
			seen = append(seen, own[pod].List()...)
			switch has := own[pod]; {
			case has.Size() != n && (!has.IsEmpty() || n < shared.Size()):
				t.Fatalf("%s wants %d and has %s, while %s are shared", pod, n, has, shared)
			case pod != changed && !had[pod].IsEmpty() && !has.Equals(had[pod]):
				t.Fatalf("%s has moved from %s to %s", pod, had[pod], has)
			}
		}
		if slices.Sort(seen); !slices.Equal(seen, []int{0, 1, 2, 3, 4, 5, 6, 7}) || !shared.Contains(0) {
			t.Fatalf("%v have %v, and %s are shared", wants, own, shared)
		}
	}
}
