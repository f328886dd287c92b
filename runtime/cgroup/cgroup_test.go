//go:build integration

package cgroup_test

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// newParentCgroup returns a unique parent cgroup, which is removed after the test.
func newParentCgroup(t *testing.T) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Fatal("cgroups need root: run the tests as root")
	}
	p := "/" + envtest.UniqueName()
	t.Cleanup(func() {
		if err := cgroup.Remove(p); err != nil {
			t.Error(err)
		}
	})
	return p
}

// readCgroupFile returns the content of a cgroup's file. controller matters only with cgroup v1.
func readCgroupFile(t *testing.T, controller, group, file string) string {
	t.Helper()
	if cgroup.Unified() {
		controller = ""
	}
	raw, err := os.ReadFile(filepath.Join("/sys/fs/cgroup", controller, group, file))
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(raw))
}

// checkNoSwap checks that a memory limit allows no additional swap. It checks only the settings, because the
// host may have no swap.
func checkNoSwap(t *testing.T, group string, limit int64) {
	t.Helper()
	dir, file, want := "/sys/fs/cgroup/memory", "memory.memsw.limit_in_bytes", strconv.FormatInt(limit, 10)
	if cgroup.Unified() {
		dir, file, want = "/sys/fs/cgroup", "memory.swap.max", "0"
	}
	res := cgroup.OCI(group, container.Resources{Memory: limit})
	if _, err := os.Stat(filepath.Join(dir, group, file)); errors.Is(err, fs.ErrNotExist) {
		if res.Memory.Swap != nil { // without swap accounting, setting a swap limit fails
			t.Errorf("swap limit %d, want none", *res.Memory.Swap)
		}
		return
	}
	if got := readCgroupFile(t, "memory", group, file); got != want {
		t.Errorf("%s is %s, want %s", file, got, want)
	}
	if res.Memory.Swap == nil || *res.Memory.Swap != limit {
		t.Errorf("containers of the pod may have swap: %+v", res.Memory)
	}
}

func TestLimitsAreSetAndUpdated(t *testing.T) {
	p := newParentCgroup(t)
	g := cgroup.Path(p, "Burstable", "u1")
	for _, limit := range []int64{64 << 20, 32 << 20, 96 << 20} {
		if err := cgroup.Make(g, container.Resources{Memory: limit, PIDs: 100, CPUShares: 512, CPUQuota: 50_000}); err != nil {
			t.Fatal(err)
		}
		file := "memory.limit_in_bytes"
		if cgroup.Unified() {
			file = "memory.max"
		}
		if got := readCgroupFile(t, "memory", g, file); got != strconv.FormatInt(limit, 10) {
			t.Errorf("memory limit %s, want %d", got, limit)
		}
		checkNoSwap(t, g, limit)
		if got := readCgroupFile(t, "pids", g, "pids.max"); got != "100" {
			t.Errorf("pids limit %s; want 100", got)
		}
	}
	// A quota is in microseconds per period of 100000, and LimitCPU with 0 removes it.
	quota, none := "cpu.cfs_quota_us", "-1"
	if cgroup.Unified() {
		quota, none = "cpu.max", "max 100000"
	}
	if err := cgroup.LimitCPU(g, 0); err != nil || readCgroupFile(t, "cpu", g, quota) != none {
		t.Errorf("CPU limit %s, %v; want no limit", readCgroupFile(t, "cpu", g, quota), err)
	}
	for _, group := range []string{p, g} {
		if err := cgroup.LimitCPU(group, 50_000); err != nil || !strings.HasPrefix(readCgroupFile(t, "cpu", group, quota), "50000") {
			t.Errorf("CPU limit %s, %v; want 50000", readCgroupFile(t, "cpu", group, quota), err)
		}
	}
	// LiftAllCPU removes the CPU limits below a cgroup, and keeps that cgroup's own.
	if err := cgroup.LiftAllCPU(p); err != nil || readCgroupFile(t, "cpu", g, quota) != none {
		t.Errorf("CPU limit %s, %v; want no limit", readCgroupFile(t, "cpu", g, quota), err)
	}
	if !strings.HasPrefix(readCgroupFile(t, "cpu", p, quota), "50000") {
		t.Errorf("the limit of all pods together is %s; want 50000", readCgroupFile(t, "cpu", p, quota))
	}
	// A missing cgroup is not an error.
	if err := errors.Join(cgroup.LimitCPU(g+"x", 0), cgroup.LiftAllCPU(g+"x")); err != nil {
		t.Error(err)
	}
	if err := cgroup.LiftAllCPU("./"); err == nil {
		t.Error("LiftAllCPU accepted the root, which would change every cgroup of the host")
	}
	pods, err := cgroup.Pods(p)
	if err != nil || len(pods) != 1 || pods["u1"] != g {
		t.Errorf("pods %v, %v; want only u1", pods, err)
	}
}

func TestUsageAndRemovalWithAProcessInside(t *testing.T) {
	p := newParentCgroup(t)
	g := cgroup.Path(p, "BestEffort", "u2")
	if err := cgroup.Make(g, container.Resources{}); err != nil {
		t.Fatal(err)
	}
	// A shell joins the cgroup in every hierarchy and spins.
	cmd := exec.Command("sh", "-c", `for f in $(find /sys/fs/cgroup -path "*$1/cgroup.procs"); do echo $$ >"$f"; done; echo in; while :; do :; done`, "sh", g)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	if _, err := out.Read(make([]byte, 2)); err != nil {
		t.Fatal(err)
	}
	reaped := make(chan error, 1)
	go func() { reaped <- cmd.Wait() }()

	for deadline := time.Now().Add(time.Minute); ; {
		use, err := cgroup.Usage(g)
		if err != nil {
			t.Fatal(err)
		}
		if use.CPU > 0 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("no CPU used: %+v", use)
		}
	}
	if n, err := cgroup.OOMKills(g); err != nil || n != 0 {
		t.Errorf("OOM kills: %d, %v; want 0", n, err)
	}
	if err := cgroup.Remove(g); err != nil {
		t.Fatal(err)
	}
	<-reaped
	if _, err := cgroup.Usage(g); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("usage after removal: %v; want ErrNotExist", err)
	}
	if err := cgroup.Remove(g); err != nil {
		t.Errorf("removed twice: %v", err)
	}
}
