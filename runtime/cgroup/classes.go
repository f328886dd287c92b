package cgroup

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"sync"
)

// weighing lets the one write last who has read last.
var weighing sync.Mutex

// Weigh gives the quality class of a pod's group the weight of all of its pods together,
// after that group has come, changed or gone. The kernel shares CPU among the classes
// first: only so does a pod get what it asked for, whichever class its neighbours are of. Against
// the rest of the machine, the parent is raised to the weight of its classes.
func Weigh(group string) error { return weigh(mountpoint, Unified(), path.Dir(group)) }

func weigh(root string, unified bool, class string) error {
	if name := path.Base(class); name != "guaranteed" && name != "burstable" {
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
		want := min(max(weightBelow(group, file), least), most)
		idle, _ := number(filepath.Join(group, "cpu.idle"))
		has, _ := number(filepath.Join(group, file))
		if idle == 1 || group != dir && (has >= want || path.Dir(class) == "/") {
			continue
		}
		if err := write(filepath.Join(group, file), strconv.FormatInt(want, 10)); err != nil {
			return fmt.Errorf("weigh cgroup %s: %w", class, err)
		}
	}
	return nil
}

func weightBelow(dir, file string) (sum int64) {
	groups, _ := os.ReadDir(dir) // what has gone weighs nothing
	for _, group := range groups {
		if group.IsDir() {
			n, _ := number(filepath.Join(dir, group.Name(), file))
			sum += n
		}
	}
	return sum
}
