package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/cgroups/v3/cgroup1"
	"github.com/containerd/cgroups/v3/cgroup2"

	"github.com/troupe-sh/troupe/runtime/container"
)

// Stats returns a cgroup's counters; "/" means the whole host. The error is fs.ErrNotExist for a missing
// cgroup.
func Stats(group string) (c container.Counts, err error) {
	if !Exists(group) {
		return c, fmt.Errorf("cgroup %s: %w", group, fs.ErrNotExist)
	}
	if Unified() {
		c, err = statsV2(group)
	} else {
		c, err = statsV1(group)
	}
	if err != nil {
		return c, fmt.Errorf("read the statistics of cgroup %s: %w", group, err)
	}
	if path.Clean("/"+group) == "/" { // the root's files omit usage that is charged to no cgroup
		use, err := usage(mountpoint, Unified(), "/")
		if err != nil {
			return c, err
		}
		total, err := readKey(meminfo, "MemTotal:")
		if err != nil {
			return c, err
		}
		free, err := readKey(meminfo, "MemFree:")
		c.CPU = use.CPU
		c.WorkingSet = uint64(use.Memory)
		c.Memory = uint64(total-free) * 1024 // meminfo counts KiB
		c.MemoryLimit = uint64(total) * 1024
		if err != nil {
			return c, err
		}
	}
	c.At = time.Now()
	return c, nil
}

func statsV2(group string) (c container.Counts, err error) {
	m, err := cgroup2.Load(path.Join("/", group))
	if err != nil {
		return c, err
	}
	s, err := m.Stat()
	if err != nil {
		return c, err
	}
	cpu, memory := s.GetCPU(), s.GetMemory()
	c = container.Counts{
		CPU: microseconds(cpu.GetUsageUsec()), UserCPU: microseconds(cpu.GetUserUsec()), SystemCPU: microseconds(cpu.GetSystemUsec()),
		Periods: cpu.GetNrPeriods(), ThrottledPeriods: cpu.GetNrThrottled(), Throttled: microseconds(cpu.GetThrottledUsec()),
		Memory: memory.GetUsage(), WorkingSet: saturatingSub(memory.GetUsage(), memory.GetInactiveFile()),
		RSS: memory.GetAnon(), Cache: memory.GetFile(), Mapped: memory.GetFileMapped(), Swap: memory.GetSwapUsage(), PeakMemory: memory.GetMaxUsage(),
		PageFaults: memory.GetPgfault(), MajorFaults: memory.GetPgmajfault(),
		LimitHits: s.GetMemoryEvents().GetMax(), OOMKills: s.GetMemoryEvents().GetOomKill(),
		Processes: s.GetPids().GetCurrent(), MemoryLimit: zeroIfUnlimited(memory.GetUsageLimit()),
	}
	if raw, err := os.ReadFile(filepath.Join(mountpoint, group, "cpu.max")); err == nil { // the root has none
		if f := strings.Fields(string(raw)); len(f) == 2 && f[0] != "max" {
			c.CPUQuota, _ = strconv.ParseUint(f[0], 10, 64)
			c.CPUPeriod, _ = strconv.ParseUint(f[1], 10, 64)
		}
	}
	for _, e := range s.GetIo().GetUsage() {
		c.Disks = append(c.Disks, container.DiskCounts{
			Device: device(e.GetMajor(), e.GetMinor()), Reads: e.GetRios(), Writes: e.GetWios(), ReadBytes: e.GetRbytes(), WrittenBytes: e.GetWbytes(),
		})
	}
	return c, nil
}

func statsV1(group string) (c container.Counts, err error) {
	g, err := cgroup1.Load(cgroup1.StaticPath(group), cgroup1.WithHierarchy(hierarchy))
	if err != nil {
		return c, err
	}
	s, err := g.Stat(cgroup1.IgnoreNotExist)
	if err != nil {
		return c, err
	}
	cpu := s.GetCPU().GetUsage()
	throttled := s.GetCPU().GetThrottling()
	memory := s.GetMemory()
	c = container.Counts{
		CPU: time.Duration(cpu.GetTotal()), UserCPU: time.Duration(cpu.GetUser()), SystemCPU: time.Duration(cpu.GetKernel()),
		Periods: throttled.GetPeriods(), ThrottledPeriods: throttled.GetThrottledPeriods(), Throttled: time.Duration(throttled.GetThrottledTime()),
		Memory: memory.GetUsage().GetUsage(), WorkingSet: saturatingSub(memory.GetUsage().GetUsage(), memory.GetTotalInactiveFile()),
		RSS: memory.GetTotalRSS(), Cache: memory.GetTotalCache(), Mapped: memory.GetTotalMappedFile(),
		Swap: saturatingSub(memory.GetSwap().GetUsage(), memory.GetUsage().GetUsage()), PeakMemory: memory.GetUsage().GetMax(),
		PageFaults: memory.GetTotalPgFault(), MajorFaults: memory.GetTotalPgMajFault(),
		LimitHits: memory.GetUsage().GetFailcnt(), OOMKills: s.GetMemoryOomControl().GetOomKill(),
		Processes: s.GetPids().GetCurrent(), MemoryLimit: zeroIfUnlimited(memory.GetUsage().GetLimit()),
	}
	cpuDir := filepath.Join(mountpoint, "cpu", group)
	if quota, err := readInt(filepath.Join(cpuDir, "cpu.cfs_quota_us")); err == nil && quota > 0 {
		period, _ := readInt(filepath.Join(cpuDir, "cpu.cfs_period_us"))
		c.CPUQuota, c.CPUPeriod = uint64(quota), uint64(period)
	}
	disks := map[string]*container.DiskCounts{}
	disk := func(major, minor uint64) *container.DiskCounts {
		name := device(major, minor)
		if disks[name] == nil {
			disks[name] = &container.DiskCounts{Device: name}
		}
		return disks[name]
	}
	for _, e := range s.GetBlkio().GetIoServiceBytesRecursive() {
		switch e.GetOp() {
		case "Read":
			disk(e.GetMajor(), e.GetMinor()).ReadBytes = e.GetValue()
		case "Write":
			disk(e.GetMajor(), e.GetMinor()).WrittenBytes = e.GetValue()
		}
	}
	for _, e := range s.GetBlkio().GetIoServicedRecursive() {
		switch e.GetOp() {
		case "Read":
			disk(e.GetMajor(), e.GetMinor()).Reads = e.GetValue()
		case "Write":
			disk(e.GetMajor(), e.GetMinor()).Writes = e.GetValue()
		}
	}
	for _, d := range disks {
		c.Disks = append(c.Disks, *d)
	}
	return c, nil
}

func microseconds(n uint64) time.Duration { return time.Duration(n) * time.Microsecond }

// saturatingSub returns a-b, or 0 if b is larger, as it can be when they were read at different times.
func saturatingSub(a, b uint64) uint64 { return a - min(a, b) }

// zeroIfUnlimited maps "unlimited" to 0. v1 reports it as nearly MaxInt64, and v2 as MaxUint64.
func zeroIfUnlimited(n uint64) uint64 {
	if n > math.MaxInt64-1<<20 {
		return 0
	}
	return n
}

// device is the name of a disk, /dev/vda.
func device(major, minor uint64) string {
	number := fmt.Sprintf("%d:%d", major, minor)
	to, err := os.Readlink("/sys/dev/block/" + number)
	if err != nil {
		return number // gone meanwhile
	}
	return "/dev/" + filepath.Base(to)
}

// Links returns the interfaces in the network namespace of a cgroup's processes, or none for the host network.
// The error is fs.ErrNotExist if the cgroup is missing or empty.
func Links(group string) ([]container.Link, error) {
	pid, err := someProcess(group)
	if err != nil {
		return nil, err
	}
	theirs, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		return nil, err
	}
	if own, err := os.Readlink("/proc/self/ns/net"); err != nil || own == theirs {
		return nil, err
	}
	return LinksOf(strconv.Itoa(pid))
}

// someProcess returns the PID of any process that is directly in the cgroup.
func someProcess(group string) (int, error) {
	procs, err := read(filepath.Join(dirOf("memory", group), "cgroup.procs"))
	if err != nil {
		return 0, err
	}
	first, _, _ := strings.Cut(string(procs), "\n")
	pid, err := strconv.Atoi(first)
	if err != nil {
		return 0, fmt.Errorf("cgroup %s has no process: %w", group, errors.Join(fs.ErrNotExist, err))
	}
	return pid, nil
}

// LinksOf returns the interfaces in /proc/<process>/net/dev, except loopback.
func LinksOf(process string) (links []container.Link, err error) {
	file := "/proc/" + process + "/net/dev"
	raw, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(raw)) {
		name, counts, ok := strings.Cut(line, ":")
		f := strings.Fields(counts)
		name = strings.TrimSpace(name)
		if !ok || name == "lo" || len(f) < 12 {
			continue // the heading has no colon
		}
		var n [12]uint64
		for i := range n {
			if n[i], err = strconv.ParseUint(f[i], 10, 64); err != nil {
				return nil, fmt.Errorf("%s: %w", file, err)
			}
		}
		links = append(links, container.Link{
			Name:     name,
			Received: container.Traffic{Bytes: n[0], Packets: n[1], Errors: n[2], Dropped: n[3]},
			Sent:     container.Traffic{Bytes: n[8], Packets: n[9], Errors: n[10], Dropped: n[11]},
		})
	}
	return links, nil
}
