// Package cgroup manages the cgroups of pods. Each pod has one at
// <parent>/<qos>/pod<uid>, with the cgroups of its containers below it. The package
// supports cgroup v1, hybrid mode (with v2 unused) and cgroup v2.
package cgroup

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/containerd/cgroups/v3"
	"github.com/containerd/cgroups/v3/cgroup1"
	"github.com/containerd/cgroups/v3/cgroup2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	mountpoint = "/sys/fs/cgroup"
	podPrefix  = "pod"
	bestEffort = "besteffort"
	// emptyTimeout is how long Remove waits for killed processes to exit.
	emptyTimeout = 2 * time.Second
)

// Unified reports whether the host uses only cgroup v2.
func Unified() bool { return cgroups.Mode() == cgroups.Unified }

// dirOf returns the directory that holds a controller's files for a cgroup.
func dirOf(controller, group string) string {
	if Unified() {
		return filepath.Join(mountpoint, group)
	}
	return filepath.Join(mountpoint, controller, group)
}

// Path returns the cgroup of a pod.
func Path(parent, qos, uid string) string {
	return path.Join("/", parent, strings.ToLower(qos), podPrefix+uid)
}

// hierarchy returns the mounted cgroup v1 controllers.
var hierarchy = sync.OnceValues(func() ([]cgroup1.Subsystem, error) {
	all, err := cgroup1.Default()
	return slices.DeleteFunc(all, unmounted), err
})

// unmounted reports whether a controller's directory is not a cgroup mount. systemd leaves such empty
// directories in containers.
func unmounted(s cgroup1.Subsystem) bool {
	controller, ok := s.(interface{ Path(path string) string })
	var stat unix.Statfs_t
	return ok && unix.Statfs(controller.Path("/"), &stat) == nil && stat.Type != unix.CGROUP_SUPER_MAGIC
}

// Make creates a pod's cgroup or updates its limits. It also sets the CPU weight of the pod's QoS class to the sum
// of its pods' weights, because the kernel divides CPU among the classes first. BestEffort gets the minimum.
func Make(group string, r container.Resources) error {
	// The BestEffort class as a whole gets only the CPU that the others leave.
	if parent := path.Dir(group); path.Base(parent) == bestEffort {
		if err := createOrUpdate(parent, container.Resources{CPUShares: 2}); err != nil { // the kernel's minimum
			return err
		}
	}
	return errors.Join(createOrUpdate(group, r), Weigh(group))
}

func createOrUpdate(group string, r container.Resources) error {
	res := OCI(group, r)
	if Unified() {
		_, err := cgroup2.NewManager(mountpoint, group, cgroup2.ToResources(res))
		if err == nil && r.Memory > 0 {
			err = write(swapLimit(group), "0") // the file did not exist when OCI looked for it
		}
		if err != nil {
			return fmt.Errorf("create cgroup %s: %w", group, err)
		}
		return nil
	}
	if r.Memory > 0 {
		// The memory limit must not exceed the current memory+swap limit, so lift that first.
		if err := write(swapLimit(group), "-1"); err != nil {
			return fmt.Errorf("create cgroup %s: %w", group, err)
		}
	}
	if _, err := cgroup1.New(cgroup1.StaticPath(group), res, cgroup1.WithHierarchy(hierarchy)); err != nil {
		return fmt.Errorf("create cgroup %s: %w", group, err)
	}
	return nil
}

// swapLimit returns the file that limits a cgroup's swap (in v1, memory+swap). It does not exist without swap
// accounting.
func swapLimit(group string) string {
	if Unified() {
		return filepath.Join(mountpoint, group, "memory.swap.max")
	}
	return filepath.Join(mountpoint, "memory", group, "memory.memsw.limit_in_bytes")
}

// countsSwap reports whether swap accounting is enabled for a cgroup and its children.
func countsSwap(group string) bool {
	if !Unified() {
		group = "/" // in v1, either all cgroups have the file or none does
	}
	_, err := os.Stat(swapLimit(group))
	return err == nil
}

// OCI converts r to OCI resources for a pod's cgroup or one below it. As with kubelet, a memory limit allows
// no additional swap.
func OCI(pod string, r container.Resources) *specs.LinuxResources {
	out := &specs.LinuxResources{CPU: &specs.LinuxCPU{}, Memory: &specs.LinuxMemory{}}
	if r.CPUShares > 0 {
		out.CPU.Shares = &r.CPUShares
	}
	if r.CPUQuota != 0 {
		period := cmp.Or(r.CPUPeriod, 100_000) // the kernel's default, in microseconds
		out.CPU.Quota, out.CPU.Period = &r.CPUQuota, &period
	}
	if r.Memory > 0 {
		out.Memory.Limit = &r.Memory
		if countsSwap(pod) {
			out.Memory.Swap = &r.Memory // OCI's Swap is memory+swap in both cgroup versions
		}
	}
	if r.MemoryReserved > 0 {
		out.Memory.Reservation = &r.MemoryReserved
	}
	if r.PIDs > 0 {
		out.Pids = &specs.LinuxPids{Limit: &r.PIDs}
	}
	if !limitsHugePages() {
		return out
	}
	for size, limit := range r.HugePages {
		out.HugepageLimits = append(out.HugepageLimits, specs.LinuxHugepageLimit{Pagesize: size, Limit: uint64(limit)})
	}
	slices.SortFunc(out.HugepageLimits, func(a, b specs.LinuxHugepageLimit) int { return strings.Compare(a.Pagesize, b.Pagesize) })
	return out
}

// LimitCPU sets a cgroup's CPU quota per period; 0 removes the limit. A missing cgroup is not an error.
func LimitCPU(group string, quota int64) error {
	file, text := filepath.Join(mountpoint, "cpu", group, "cpu.cfs_quota_us"), "-1"
	if Unified() {
		file, text = filepath.Join(mountpoint, group, "cpu.max"), "max"
	}
	if quota > 0 {
		text = strconv.FormatInt(quota, 10)
	}
	return write(file, text)
}

// LiftAllCPU removes the CPU limits of all cgroups below group. The limit of group itself belongs to no pod
// and stays.
func LiftAllCPU(group string) error {
	if path.Clean("/"+group) == "/" {
		return fmt.Errorf("cgroup %q is the root cgroup of the host", group)
	}
	root := dirOf("cpu", "/")
	return filepath.WalkDir(filepath.Join(root, group), func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) || err == nil && !e.IsDir() {
			return nil
		}
		if path == filepath.Join(root, group) {
			return err
		}
		return errors.Join(err, LimitCPU(strings.TrimPrefix(path, root), 0))
	})
}

// write writes a cgroup file. A missing cgroup is not an error.
func write(file, value string) error {
	f, err := os.OpenFile(file, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteString(value)
		err = errors.Join(err, f.Close())
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) {
		return nil
	}
	return err
}

// Exists reports whether the cgroup exists (in v1, for the memory controller).
func Exists(group string) bool {
	_, err := os.Stat(dirOf("memory", group))
	return err == nil
}

// Busy reports whether the cgroup or a descendant has a process.
func Busy(group string) bool {
	busy := false
	// A cgroup that is removed during the walk has no process.
	_ = filepath.WalkDir(dirOf("memory", group), func(path string, e fs.DirEntry, err error) error {
		if err == nil && e.Name() == "cgroup.procs" {
			b, _ := os.ReadFile(path)
			busy = busy || len(b) > 0
		}
		return nil
	})
	return busy
}

// Holds reports whether a process is directly in the cgroup.
func Holds(group string, pid int) bool {
	all, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid)) // an exited process is in no cgroup
	return group != "" && bytes.Contains(all, []byte(":"+group+"\n"))
}

// roots returns the mount points of all cgroup hierarchies.
func roots() ([]string, error) {
	if Unified() {
		return []string{mountpoint}, nil
	}
	entries, err := os.ReadDir(mountpoint)
	if err != nil {
		return nil, err
	}
	var dirs []string
	for _, e := range entries {
		if e.IsDir() { // cpu,cpuacct has its aliases as symbolic links
			dirs = append(dirs, filepath.Join(mountpoint, e.Name()))
		}
	}
	return dirs, nil
}

// Remove removes a cgroup and its descendants, and kills their processes. A missing cgroup is not an error.
func Remove(group string) error {
	dirs, err := roots()
	if err != nil {
		return fmt.Errorf("remove cgroup %s: %w", group, err)
	}
	deadline := time.Now().Add(emptyTimeout)
	for _, root := range dirs {
		for {
			err := removeTree(filepath.Join(root, group))
			if err == nil {
				break
			}
			if !errors.Is(err, syscall.EBUSY) || time.Now().After(deadline) {
				return fmt.Errorf("remove cgroup %s: %w", group, err)
			}
			time.Sleep(5 * time.Millisecond)
		}
	}
	return nil
}

// removeTree removes a group's directories, innermost first.
func removeTree(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() {
			if err := removeTree(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}
	err = syscall.Rmdir(dir)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	// Kill the remaining processes, so that the caller's next attempt can succeed.
	procs, readErr := read(filepath.Join(dir, "cgroup.procs"))
	if readErr != nil && !errors.Is(readErr, fs.ErrNotExist) {
		return readErr
	}
	for _, f := range bytes.Fields(procs) {
		if pid, err := strconv.Atoi(string(f)); err == nil && pid > 0 {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited already
		}
	}
	return &fs.PathError{Op: "rmdir", Path: dir, Err: err}
}

// Pods lists the groups of pods under parent by the pods' UIDs.
func Pods(parent string) (map[string]string, error) {
	dirs, err := roots()
	if err != nil {
		return nil, fmt.Errorf("list cgroups under %s: %w", parent, err)
	}
	found := map[string]string{}
	for _, root := range dirs {
		matches, err := filepath.Glob(filepath.Join(root, parent, "*", podPrefix+"*"))
		if err != nil {
			return nil, fmt.Errorf("list cgroups under %s: %w", parent, err)
		}
		for _, m := range matches {
			if slices.Contains(Classes, filepath.Base(filepath.Dir(m))) { // any other cgroup is not Troupe's
				found[strings.TrimPrefix(filepath.Base(m), podPrefix)] = strings.TrimPrefix(m, root)
			}
		}
	}
	return found, nil
}

// Usage returns a cgroup's CPU time and working set; "/" means the whole host. The error is fs.ErrNotExist for
// a missing cgroup.
func Usage(group string) (container.Use, error) {
	use, err := usage(mountpoint, Unified(), group)
	use.At = time.Now()
	return use, err
}

func usage(root string, unified bool, group string) (container.Use, error) {
	if !unified {
		cpu, err := readInt(filepath.Join(root, "cpuacct", group, "cpuacct.usage"))
		if err != nil {
			return container.Use{}, err
		}
		memory, err := workingSet(filepath.Join(root, "memory", group), "memory.usage_in_bytes", "total_inactive_file")
		return container.Use{CPU: time.Duration(cpu), Memory: memory}, err
	}
	dir := filepath.Join(root, group)
	cpu, err := readKey(filepath.Join(dir, "cpu.stat"), "usage_usec")
	if err != nil {
		return container.Use{}, err
	}
	memory, err := workingSet(dir, "memory.current", "inactive_file")
	if errors.Is(err, fs.ErrNotExist) && path.Clean("/"+group) == "/" { // the root has no such file
		memory, err = hostWorkingSet(meminfo)
	}
	return container.Use{CPU: time.Duration(cpu) * time.Microsecond, Memory: memory}, err
}

const meminfo = "/proc/meminfo"

// hostWorkingSet computes the host's working set from a meminfo file.
func hostWorkingSet(file string) (int64, error) {
	var kib [3]int64
	for i, key := range []string{"MemTotal:", "MemFree:", "Inactive(file):"} {
		n, err := readKey(file, key)
		if err != nil {
			return 0, err
		}
		kib[i] = n
	}
	total, free, inactiveFile := kib[0], kib[1], kib[2]
	return max(0, total-free-inactiveFile) * 1024, nil
}

// workingSet returns memory usage minus inactive file pages, as kubelet computes it.
func workingSet(dir, used, inactive string) (int64, error) {
	all, err := readInt(filepath.Join(dir, used))
	if err != nil {
		return 0, err
	}
	idle, err := readKey(filepath.Join(dir, "memory.stat"), inactive)
	if err != nil {
		return 0, err
	}
	return max(0, all-idle), nil
}

// OOMKills returns the number of OOM-killed processes in a cgroup.
func OOMKills(group string) (int64, error) {
	if Unified() {
		return readKey(filepath.Join(mountpoint, group, "memory.events"), "oom_kill")
	}
	return readKey(filepath.Join(mountpoint, "memory", group, "memory.oom_control"), "oom_kill")
}

// read reads a cgroup file. It returns fs.ErrNotExist if the cgroup is removed meanwhile.
func read(file string) ([]byte, error) {
	raw, err := os.ReadFile(file)
	if errors.Is(err, syscall.ENODEV) {
		return nil, fmt.Errorf("%w: %w", fs.ErrNotExist, err)
	}
	return raw, err
}

func readInt(file string) (int64, error) {
	raw, err := read(file)
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(raw)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", file, err)
	}
	return n, nil
}

// readKey returns the number for key in a file of "key value" lines.
func readKey(file, key string) (int64, error) {
	raw, err := read(file)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(raw)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == key { // a unit may follow
			n, err := strconv.ParseInt(f[1], 10, 64)
			if err != nil {
				return 0, fmt.Errorf("%s: %s: %w", file, key, err)
			}
			return n, nil
		}
	}
	return 0, fmt.Errorf("%s: no %s", file, key)
}
