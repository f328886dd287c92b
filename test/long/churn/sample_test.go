//go:build integration && long

package churn_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// unit is what a quantity counts.
type unit string

const (
	memoryBytes unit = "memory"
	series      unit = "series"
	descriptors unit = "descriptors"
	objects     unit = "objects"
	diskBytes   unit = "bytes"
	inodes      unit = "inodes"
)

// quantity is something that could grow, such as the inodes of "data/logs".
type quantity struct {
	unit unit
	of   string
}

var (
	liveHeap     = quantity{memoryBytes, "live-heap"}
	goroutines   = quantity{objects, "goroutines"}
	recentEvents = quantity{objects, "recent-events"}
)

// sample is the node's quantities at one time.
type sample map[quantity]int64

func (s sample) quantities() []quantity {
	return slices.SortedFunc(maps.Keys(s), func(a, b quantity) int {
		return cmp.Or(cmp.Compare(a.unit, b.unit), cmp.Compare(a.of, b.of))
	})
}

// String returns one line for each unit.
func (s sample) String() string {
	var text strings.Builder
	var current unit
	for _, q := range s.quantities() {
		if q.unit != current {
			current = q.unit
			fmt.Fprintf(&text, "\n%s:", current)
		}
		fmt.Fprintf(&text, " %s=%d", q.of, s[q])
	}
	return strings.TrimSpace(text.String())
}

func (n *node) measure() sample {
	s := sample{}
	n.measureHeap(s)
	n.measureMetrics(s)
	n.measureDaemons(s)
	n.measureKernel(s)
	for _, dir := range []string{n.Data, n.Run, n.KubeletDir()} {
		n.measureDirectory(s, dir)
	}
	return s
}

func (n *node) get(uri string) string {
	ctx, cancel := context.WithTimeout(n.t.Context(), timeout)
	defer cancel()
	body, err := n.api.RESTClient().Get().RequestURI(uri).SetHeader("Accept", "text/plain").DoRaw(ctx)
	n.report(err)
	return string(body)
}

func (n *node) readProc(pid int, file string) string {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	n.report(err)
	return string(text)
}

// numberAfter returns the number that follows a label in text.
func (n *node) numberAfter(label, text string) (number int64) {
	_, rest, _ := strings.Cut(text, label)
	if _, err := fmt.Sscan(rest, &number); err != nil {
		n.t.Errorf("no number follows %q: %v", label, err)
	}
	return number
}

func (n *node) measureHeap(s sample) {
	n.get("/debug/pprof/heap?gc=1") // a sync.Pool is empty only after two collections
	s[liveHeap] = n.numberAfter("# HeapAlloc =", n.get("/debug/pprof/heap?gc=1&debug=1"))
	s[goroutines] = n.numberAfter("total", n.get("/debug/pprof/goroutine?debug=1"))
}

func (n *node) measureMetrics(s sample) {
	for _, page := range []string{"/metrics", "/metrics/cadvisor", "/metrics/probes", "/metrics/resource", "/metrics/state"} {
		var count int64
		for line := range strings.Lines(n.get(page)) {
			if !strings.HasPrefix(line, "#") {
				count++
			}
		}
		s[quantity{series, page}] = count
	}
}

// daemon is a process that runs as long as the node does.
type daemon struct {
	name string
	pid  int
}

func (n *node) daemons() []daemon {
	all := []daemon{{"trouped", n.PID()}}
	for _, name := range []string{"troupe-keeper", "containerd"} {
		pids := n.Processes(name)
		// A child has its parent's name until it executes its own program.
		i := slices.IndexFunc(pids, func(pid int) bool {
			threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
			return len(threads) > 1
		})
		if i < 0 {
			n.t.Fatalf("%s is not running", name)
		}
		all = append(all, daemon{name, pids[i]})
	}
	return all
}

func (n *node) measureDaemons(s sample) {
	for _, d := range n.daemons() {
		status := n.readProc(d.pid, "status")
		s[quantity{memoryBytes, d.name}] = (n.numberAfter("RssAnon:", status) + n.numberAfter("VmSwap:", status)) * kib
		open, err := os.ReadDir(filepath.Join("/proc", strconv.Itoa(d.pid), "fd"))
		n.report(err)
		s[quantity{descriptors, d.name}] = int64(len(open))
	}
}

func (n *node) measureKernel(s sample) {
	lines := func(text string) int64 { return int64(strings.Count(text, "\n")) }
	// The test has its own PID namespace, so these are the node's processes, including zombies.
	s[quantity{objects, "processes"}] = int64(len(n.glob("/proc/[0-9]*")))
	s[quantity{objects, "mounts"}] = lines(n.readProc(n.PID(), "mountinfo"))
	s[quantity{objects, "links"}] = lines(n.Exec("ip", "-o", "link"))
	s[quantity{objects, "routes"}] = lines(n.Exec("ip", "-o", "route", "show", "table", "all"))
	s[quantity{objects, "nftables-lines"}] = lines(n.Exec("nft", "list", "ruleset"))
	for _, hierarchy := range append(n.glob("/sys/fs/cgroup/"+n.Cgroup), n.glob("/sys/fs/cgroup/*/"+n.Cgroup)...) {
		n.walk(hierarchy, func(info fs.FileInfo) {
			if info.IsDir() {
				s[quantity{objects, "cgroups"}]++
			}
		})
	}
	if s[quantity{objects, "cgroups"}] == 0 {
		n.report(fmt.Errorf("found no cgroup %s in /sys/fs/cgroup", n.Cgroup))
	}
}

// measureDirectory measures each subdirectory of dir, and under dir's own name the other entries.
func (n *node) measureDirectory(s sample, dir string) {
	for _, path := range n.glob(dir + "/*") {
		name := filepath.Base(dir)
		if info, err := os.Lstat(path); err == nil && info.IsDir() {
			name += "/" + info.Name()
		}
		n.walk(path, func(info fs.FileInfo) {
			s[quantity{inodes, name}]++
			s[quantity{diskBytes, name}] += info.Sys().(*syscall.Stat_t).Blocks * 512
		})
	}
}

func (n *node) glob(pattern string) []string {
	paths, err := filepath.Glob(pattern)
	n.report(err)
	return paths
}

// walk visits root and everything below it, except what the node removes meanwhile.
func (n *node) walk(root string, visit func(fs.FileInfo)) {
	n.report(filepath.Walk(root, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			visit(info)
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) {
			return nil
		}
		return err
	}))
}
