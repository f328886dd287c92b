//go:build integration

package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"testing"

	"k8s.io/utils/cpuset"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Exclusive CPUs are taken from all other pods, whenever those started. greedy gets all CPUs but the first, and keeps
// them through an agent restart. late requests the same, and shares the first CPU until greedy is removed.
func TestContainersFollowTheCoresOfTheirPods(t *testing.T) {
	if runtime.NumCPU() < 2 {
		t.Fatal("this test needs at least two CPUs")
	}
	parent := "/" + envtest.UniqueName()
	t.Cleanup(func() { must.Succeed(t, Remove(parent)) })
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	cores, err := OpenCores(parent, map[string]int{}, log)
	must.Succeed(t, err)
	all, err := effectiveCPUs(parent)
	must.Succeed(t, err)
	// run creates the cgroups of a pod that requests n exclusive CPUs, and of its container "c".
	run := func(class, uid string, n int) string {
		pod := Path(parent, class, uid)
		must.Succeed(t, Make(pod, container.Resources{}))
		must.Succeed(t, cores.Give(pod, n))
		must.Succeed(t, cores.Expect(path.Join(pod, "c")))
		if Unified() { // as runc does
			must.Succeed(t, Make(path.Join(pod, "c"), container.Resources{}))
			must.Succeed(t, write(cpusetDir(pod)+"/cgroup.subtree_control", "+cpuset"))
		}
		return pod
	}
	runsOn := func(pod string, want cpuset.CPUSet) {
		t.Helper()
		if got, err := effectiveCPUs(path.Join(pod, "c")); err != nil || !got.Equals(want) {
			t.Errorf("%s runs on %s, not on %s: %v", pod, got, want, err)
		}
	}
	first := cpuset.New(all.List()[0])
	before := run("Burstable", "before", 0)
	runsOn(before, all)
	greedy := run("Guaranteed", "z", all.Size()-1)
	late := run("Guaranteed", "a", all.Size()-1)
	after := run("BestEffort", "after", 0)
	cores, err = OpenCores(parent, cores.requested, log) // as after an agent restart
	must.Succeed(t, err)
	runsOn(greedy, all.Difference(first))
	for _, pod := range []string{before, late, after} {
		runsOn(pod, first)
	}
	must.Succeed(t, Remove(greedy))
	must.Succeed(t, cores.Release(greedy))
	runsOn(late, all.Difference(first))
	// A request for 0 exclusive CPUs returns the pod to the shared ones.
	must.Succeed(t, cores.Give(late, 0))
	for _, pod := range []string{before, late, after} {
		runsOn(pod, all)
	}

	if !Unified() { // as if the parent had gained CPUs since
		must.Succeed(t, confine(path.Dir(late), first))
	}
	must.Succeed(t, cores.Give(late, all.Size()-1))
	runsOn(late, all.Difference(first))
	must.Succeed(t, ShareCores(parent)) // an agent without the setting
	for _, pod := range []string{before, late, after} {
		runsOn(pod, all)
	}
}

// A cgroup can be removed while one of its files is open. Callers must see that as a missing cgroup.
func TestReadingARemovedCgroupReturnsNotExist(t *testing.T) {
	group := "/" + envtest.UniqueName()
	if err := Make(group, container.Resources{}); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(mountpoint, group)
	if !Unified() {
		dir = filepath.Join(mountpoint, "memory", group)
	}
	f, err := os.Open(filepath.Join(dir, "memory.stat"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := Remove(group); err != nil {
		t.Fatal(err)
	}
	file := fmt.Sprintf("/proc/self/fd/%d", f.Fd())
	if _, err := readKey(file, "inactive_file"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("readKey: got %v, want ErrNotExist", err)
	}
	if _, err := readInt(file); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("readInt: got %v, want ErrNotExist", err)
	}
}
