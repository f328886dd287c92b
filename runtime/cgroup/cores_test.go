package cgroup

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path"
	"runtime"
	"slices"
	"testing"

	"k8s.io/utils/cpuset"

	"github.com/troupe-sh/troupe/runtime/container"
)

func TestNoCoreHasTwoOwners(t *testing.T) {
	all := []cpuset.CPUSet{cpuset.New(0, 4), cpuset.New(1, 5), cpuset.New(2, 6), cpuset.New(3, 7)}
	if own, _ := divide(all, map[string]int{"a": 1, "b": 2}, nil); own["a"].String() != "4" || own["b"].String() != "3,7" {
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
		own, shared = divide(all, wants, had)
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

func TestContainersFollowTheCoresOfTheirPods(t *testing.T) {
	if runtime.NumCPU() < 2 {
		t.Fatal("it takes two cores to give one away")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	parent := fmt.Sprintf("/troupe-cores-%d", os.Getpid())
	t.Cleanup(func() { must(Remove(parent)) })
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	cores, err := OpenCores(parent, map[string]int{}, log)
	must(err)
	all, err := cpusOf(parent)
	must(err)
	run := func(class, uid string, n int) string {
		pod := Path(parent, class, uid)
		must(Make(pod, container.Resources{}))
		must(cores.Give(pod, n))
		must(cores.Expect(path.Join(pod, "c")))
		if Unified() { // as runc does
			must(Make(path.Join(pod, "c"), container.Resources{}))
			must(write(cpusetDir(pod)+"/cgroup.subtree_control", "+cpuset"))
		}
		return pod
	}
	runsOn := func(pod string, want cpuset.CPUSet) {
		t.Helper()
		if got, err := cpusOf(path.Join(pod, "c")); err != nil || !got.Equals(want) {
			t.Errorf("%s runs on %s, not on %s: %v", pod, got, want, err)
		}
	}
	first := cpuset.New(all.List()[0])
	before := run("Burstable", "before", 0)
	runsOn(before, all)
	greedy := run("Guaranteed", "z", all.Size()-1)
	late := run("Guaranteed", "a", all.Size()-1)
	after := run("BestEffort", "after", 0)
	cores, err = OpenCores(parent, cores.wants, log) // the next agent
	must(err)
	runsOn(greedy, all.Difference(first))
	for _, pod := range []string{before, late, after} {
		runsOn(pod, first)
	}
	must(Remove(greedy))
	must(cores.Release(greedy))
	runsOn(late, all.Difference(first))
	must(cores.Give(late, 0))
	for _, pod := range []string{before, late, after} {
		runsOn(pod, all)
	}

	if !Unified() { // as when the parent has got more since
		must(confine(path.Dir(late), first))
	}
	must(cores.Give(late, all.Size()-1))
	runsOn(late, all.Difference(first))
	must(ShareCores(parent)) // an agent without the setting
	for _, pod := range []string{before, late, after} {
		runsOn(pod, all)
	}
}
