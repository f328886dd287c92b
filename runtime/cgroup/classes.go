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
// first: only so does a pod get what it asked for, whichever class its neighbours are of.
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
	pods, _ := os.ReadDir(dir) // what has gone weighs nothing
	sum := int64(0)
	for _, pod := range pods {
		if pod.IsDir() {
			n, _ := number(filepath.Join(dir, pod.Name(), file))
			sum += n
		}
	}
	if idle, _ := number(filepath.Join(dir, "cpu.idle")); idle == 1 { // by an operator; it takes no weight then
		return nil
	}
	if err := write(filepath.Join(dir, file), strconv.FormatInt(min(max(sum, least), most), 10)); err != nil {
		return fmt.Errorf("weigh cgroup %s: %w", class, err)
	}
	return nil
}
