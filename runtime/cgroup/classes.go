package cgroup

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
)

// Classes are the cgroup names of the QoS classes.
var Classes = []string{"guaranteed", "burstable", bestEffort}

// weightsMu guards weights and serializes updates, so that a stale sum never overwrites a newer one.
var weightsMu sync.Mutex

// weights caches CPU weights by class directory and pod cgroup name, so that starting a pod does not read the
// weights of all others.
var weights = map[string]map[string]int64{}

// Weigh sets the CPU weight of a pod's QoS class to the sum of its pods' weights. Call it after the pod's
// cgroup is created, changed or removed. The kernel divides CPU among the classes first, so without this a
// pod's share would depend on the classes of the other pods. The parent, which competes with the rest of the
// host, is raised to the sum of its classes.
func Weigh(group string) error { return weigh(mountpoint, Unified(), group) }

func weigh(root string, unified bool, pod string) error {
	class := path.Dir(pod)
	if name := path.Base(class); name == bestEffort || !slices.Contains(Classes, name) { // BestEffort keeps the minimum weight that Make sets
		return nil
	}
	// The bounds are those that the kernel accepts.
	dir, file := filepath.Join(root, "cpu", class), "cpu.shares"
	minWeight, maxWeight := int64(2), int64(1<<18)
	if unified {
		dir, file = filepath.Join(root, class), "cpu.weight"
		minWeight, maxWeight = 1, 10_000
	}
	weightsMu.Lock()
	defer weightsMu.Unlock()
	// Update the class, then its parent. An operator may have set cpu.idle, which excludes a weight, or given the
	// parent a higher weight.
	for _, group := range []string{dir, filepath.Dir(dir)} {
		var childWeights map[string]int64
		if group == dir {
			childWeights = reweigh(dir, path.Base(pod), file)
		} else {
			childWeights = weightsBelow(group, file)
		}
		var want int64
		for _, weight := range childWeights {
			want += weight
		}
		want = min(max(want, minWeight), maxWeight)
		idle, _ := readInt(filepath.Join(group, "cpu.idle"))
		current, _ := readInt(filepath.Join(group, file))
		keepParentWeight := group != dir && (current >= want || path.Dir(class) == "/")
		if idle == 1 || keepParentWeight {
			continue
		}
		if err := write(filepath.Join(group, file), strconv.FormatInt(want, 10)); err != nil {
			return fmt.Errorf("set the CPU weight of cgroup %s: %w", class, err)
		}
	}
	return nil
}

// reweigh refreshes one pod's cached weight and returns all weights in its class.
func reweigh(class, pod, file string) map[string]int64 {
	if weights[class] == nil {
		weights[class] = weightsBelow(class, file)
	}
	all := weights[class]
	all[pod], _ = readInt(filepath.Join(class, pod, file))
	if all[pod] == 0 { // the cgroup was removed
		delete(all, pod)
	}
	if len(all) == 0 {
		delete(weights, class)
	}
	return all
}

func weightsBelow(dir, file string) map[string]int64 {
	all := map[string]int64{}
	groups, _ := os.ReadDir(dir) // a missing cgroup has no weight
	for _, group := range groups {
		if group.IsDir() {
			all[group.Name()], _ = readInt(filepath.Join(dir, group.Name(), file))
		}
	}
	return all
}
