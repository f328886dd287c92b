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

// Classes are those of quality, as their groups are named.
var Classes = []string{"guaranteed", "burstable", bestEffort}

// weighing lets the one write last who has read last.
var weighing sync.Mutex

// weights are those of pods, by the directory of their class and their own name, so that a start
// does not read those of all others.
var weights = map[string]map[string]int64{}

// Weigh gives the quality class of a pod's group the weight of all of its pods together,
// after that group has come, changed or gone. The kernel shares CPU among the classes
// first: only so does a pod get what it asked for, whichever class its neighbours are of. Against
// the rest of the machine, the parent is raised to the weight of its classes.
func Weigh(group string) error { return weigh(mountpoint, Unified(), group) }

func weigh(root string, unified bool, pod string) error {
	class := path.Dir(pod)
	if !slices.Contains(Classes[:2], path.Base(class)) {
		return nil
	}
	dir, file, least, most := filepath.Join(root, "cpu", class), "cpu.shares", int64(2), int64(1<<18)
	if unified {
		dir, file, least, most = filepath.Join(root, class), "cpu.weight", 1, 10_000
	}
	weighing.Lock()
	defer weighing.Unlock()
	// An operator may have made either idle, which takes no weight, or the parent heavier.
	for _, group := range []string{dir, filepath.Dir(dir)} {
		var below map[string]int64
		if group == dir {
			below = reweigh(dir, path.Base(pod), file)
		} else {
			below = weightsBelow(group, file)
		}
		var want int64
		for _, weight := range below {
			want += weight
		}
		want = min(max(want, least), most)
		idle, _ := number(filepath.Join(group, "cpu.idle"))
		has, _ := number(filepath.Join(group, file))
		if idle == 1 || group != dir && (has >= want || path.Dir(class) == "/") {
			continue
		}
		if err := write(filepath.Join(group, file), strconv.FormatInt(want, 10)); err != nil {
			return fmt.Errorf("set the CPU weight of cgroup %s: %w", class, err)
		}
	}
	return nil
}

// reweigh returns the weights in a class, of which one pod's has changed.
func reweigh(class, pod, file string) map[string]int64 {
	if weights[class] == nil {
		weights[class] = weightsBelow(class, file)
	}
	all := weights[class]
	if all[pod], _ = number(filepath.Join(class, pod, file)); all[pod] == 0 { // what has gone weighs nothing
		delete(all, pod)
	}
	if len(all) == 0 {
		delete(weights, class)
	}
	return all
}

func weightsBelow(dir, file string) map[string]int64 {
	all := map[string]int64{}
	groups, _ := os.ReadDir(dir) // what has gone weighs nothing
	for _, group := range groups {
		if group.IsDir() {
			all[group.Name()], _ = number(filepath.Join(dir, group.Name(), file))
		}
	}
	return all
}
