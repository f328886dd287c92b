package container

import "time"

// Stats are the kernel's counters for a container, a pod or the host.
type Stats struct {
	Pod         Pod       // zero for the host
	Name        string    // the container's; empty: the pod as a whole
	ContainerID string    // empty likewise
	Image       string    // as given in Spec
	Group       string    // its cgroup
	StartedAt   time.Time // of the container or the host
	Counts
	Links []Link // set for the host and for pods with their own network namespace
}

// Counts are a cgroup's counters. Those that the kernel lacks are 0.
type Counts struct {
	At                        time.Time
	CPU, UserCPU, SystemCPU   time.Duration
	Periods, ThrottledPeriods uint64 // CFS quota periods
	Throttled                 time.Duration
	Memory, WorkingSet        uint64 // memory sizes are in bytes
	RSS, Cache, Mapped, Swap  uint64
	PeakMemory                uint64
	PageFaults, MajorFaults   uint64
	LimitHits, OOMKills       uint64
	Processes                 uint64
	MemoryLimit               uint64 // 0: none
	CPUQuota, CPUPeriod       uint64 // microseconds; 0: no limit
	Disks                     []DiskCounts
}

// DiskCounts are what was read from a disk, and written to it.
type DiskCounts struct {
	Device                  string // /dev/vda
	Reads, Writes           uint64
	ReadBytes, WrittenBytes uint64
}

// Link is a network interface.
type Link struct {
	Name           string
	Received, Sent Traffic
}

// Traffic counts one direction of a Link.
type Traffic struct{ Bytes, Packets, Errors, Dropped uint64 }
