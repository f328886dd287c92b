// Package host reads information about the host from the kernel.
package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
)

// Facts describe a host and its resources.
type Facts struct {
	Addr          netip.Addr // at which other nodes reach this one; invalid if there is none
	Addr6         netip.Addr // invalid if there is none, or the cluster is not dual-stack
	OS            string     // linux
	Arch          string     // amd64
	OSImage       string     // PRETTY_NAME in /etc/os-release
	Kernel        string
	MachineID     string
	SystemUUID    string
	BootID        string
	CPUs          int64
	CPUReserved   int64 // millicores that pods cannot request
	Memory        int64 // bytes
	MemoryFree    int64 // available bytes
	Storage       int64 // bytes of the file system that holds pods
	StorageFree   int64
	Inodes        int64 // of that file system; 0 if it has no limit
	InodesFree    int64
	PIDs, PIDsMax int64

	HugePages map[int64]int64 // bytes in each pool, by page size
}

// The resources that are withheld from pods, as with kubelet's default eviction thresholds.
const (
	MemoryReserved  = 100 << 20 // bytes
	StorageReserved = 10        // per cent, see StorageLeast
)

// StorageLeast returns the eviction threshold in free bytes for a file system of size all: Kubernetes' 10%, but at
// most 10 GiB. Pods are thus evicted long before the journal rejects writes.
func StorageLeast(all int64) int64 { return min(all/100*StorageReserved, 10<<30) }

// StorageLow returns the free bytes below which a file system of size all is close to [StorageLeast].
func StorageLow(all int64) int64 { return StorageLeast(all) + StorageLeast(all)/4 }

// InodesLeast returns the eviction threshold in free inodes for a file system with all inodes: Kubernetes' 5%.
func InodesLeast(all int64) int64 { return all / 20 }

// InodesLow returns the free inodes below which a file system with all inodes is close to [InodesLeast].
func InodesLow(all int64) int64 { return all / 16 }

// RecoveryLevel returns how much of a resource must be free to end the pressure that began below threshold.
func RecoveryLevel(threshold int64) int64 { return threshold + threshold/5 }

// MemoryLeast returns the eviction threshold in free bytes for a host with all bytes of memory.
func MemoryLeast(all int64) int64 { return min(all, MemoryReserved) }

// PIDsLeast returns the eviction threshold in free process IDs: 5% of all.
func PIDsLeast(all int64) int64 { return all / 20 }

// Capacity returns the Node's capacity and allocatable resources.
func (f Facts) Capacity() (all, allocatable corev1.ResourceList) {
	all = corev1.ResourceList{
		corev1.ResourceCPU:              *resource.NewQuantity(f.CPUs, resource.DecimalSI),
		corev1.ResourceMemory:           *resource.NewQuantity(f.Memory, resource.BinarySI),
		corev1.ResourceEphemeralStorage: *resource.NewQuantity(f.Storage, resource.BinarySI),
	}
	allocatable = all.DeepCopy()
	if f.CPUReserved > 0 {
		allocatable[corev1.ResourceCPU] = *resource.NewMilliQuantity(f.CPUs*1000-f.CPUReserved, resource.DecimalSI)
	}
	allocatable[corev1.ResourceMemory] = *resource.NewQuantity(max(f.Memory-MemoryReserved, 0), resource.BinarySI)
	allocatable[corev1.ResourceEphemeralStorage] = *resource.NewQuantity(f.Storage-StorageLeast(f.Storage), resource.BinarySI)
	f.addHugePages(all, allocatable)
	return all, allocatable
}

// Host reads the [Facts] of the local host.
type Host struct {
	// Cgroup is the parent of all pods. Its limits of memory and processes cap the node's
	// capacity. So do those of the root cgroup, which has limits in a container.
	Cgroup string
	// ExclusiveCores withholds part of a core from the allocatable CPU, so that one core always stays shared.
	ExclusiveCores bool
	// DualStack makes Facts report an IPv6 address: Advertise6 if that is valid, or else one of the
	// interface that has the IPv4 address.
	DualStack  bool
	Advertise6 netip.Addr
	// PluginRange is the pod range if CNI plugins provide the pod network. Their interfaces have addresses in it.
	PluginRange netip.Prefix

	dataDir        string
	configuredAddr netip.Addr
	lastFacts      atomic.Pointer[Facts] // the last result of Facts
}

// New returns a Host whose pods are stored below dataDir. A valid addr overrides the detected address.
func New(dataDir string, addr netip.Addr) *Host { return &Host{dataDir: dataDir, configuredAddr: addr} }

// Facts reads the host's current state.
func (h *Host) Facts(context.Context) (Facts, error) {
	f := Facts{
		OS: runtime.GOOS, Arch: runtime.GOARCH, CPUs: int64(runtime.NumCPU()), Addr: h.configuredAddr,
		OSImage:    osImage(),
		MachineID:  readTrimmed("/etc/machine-id"),
		SystemUUID: cmp.Or(readTrimmed("/sys/class/dmi/id/product_uuid"), readTrimmed("/etc/machine-id")),
		BootID:     readTrimmed("/proc/sys/kernel/random/boot_id"),
	}
	if h.ExclusiveCores {
		f.CPUReserved = 100 // millicores
	}
	var u unix.Utsname
	var fs unix.Statfs_t
	if err := errors.Join(unix.Uname(&u), unix.Statfs(h.dataDir, &fs)); err != nil {
		return Facts{}, fmt.Errorf("read the kernel's version and the file system of %s: %w", h.dataDir, err)
	}
	f.Kernel = unix.ByteSliceToString(u.Release[:])
	f.Storage, f.StorageFree = int64(fs.Blocks)*fs.Bsize, int64(fs.Bavail)*fs.Bsize
	f.Inodes, f.InodesFree = int64(fs.Files), int64(fs.Ffree)
	var err error
	if f.Memory, f.MemoryFree, err = memory(); err != nil {
		return Facts{}, err
	}
	if f.PIDs, f.PIDsMax, err = processes(); err != nil {
		return Facts{}, err
	}
	f.HugePages = hugePages()
	if h.Cgroup != "" {
		f.applyLimits("/")
		f.applyLimits(h.Cgroup)
	}
	if !f.Addr.IsValid() {
		if f.Addr, err = h.address(); err != nil {
			return Facts{}, err
		}
	}
	if f.Addr6, err = h.address6(f.Addr); err != nil {
		return Facts{}, err
	}
	h.lastFacts.Store(&f)
	return f, nil
}

// applyLimits lowers the memory and the process IDs to what a cgroup allows.
func (f *Facts) applyLimits(group string) {
	if limit, used, ok := cgroup.MemoryRoom(group, f.Memory); ok {
		f.Memory, f.MemoryFree = limit, min(f.MemoryFree, limit-used)
	}
	if limit, used, ok := cgroup.ProcessRoom(group); ok && limit-used < f.PIDsMax-f.PIDs {
		f.PIDsMax, f.PIDs = limit, used
	}
}

// Addrs returns the IPv4 address of the last Facts, followed by the IPv6 address if there is one. It
// returns none without an IPv4 address, and may be called concurrently with Facts.
func (h *Host) Addrs() []netip.Addr {
	switch f := h.lastFacts.Load(); {
	case f == nil || !f.Addr.IsValid():
		return nil
	case f.Addr6.IsValid():
		return []netip.Addr{f.Addr, f.Addr6}
	default:
		return []netip.Addr{f.Addr}
	}
}

// Behind returns the host's private address if the configured address is on no interface, which implies NAT.
// Otherwise the result is invalid.
func (h *Host) Behind() (netip.Addr, error) {
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("list addresses: %w", err)
	}
	if !h.configuredAddr.IsValid() || slices.ContainsFunc(addrs, func(a netlink.Addr) bool { return a.IP.Equal(h.configuredAddr.AsSlice()) }) {
		return netip.Addr{}, nil
	}
	return h.address()
}

// Usage returns the whole host's CPU time since boot and its current memory usage.
func (h *Host) Usage(context.Context) (container.Use, error) {
	use, err := cgroup.Usage("/")
	if err != nil {
		return container.Use{}, fmt.Errorf("read the host's resource usage: %w", err)
	}
	return use, nil
}

// readTrimmed returns a file's content without surrounding space, or "" if it cannot be read.
func readTrimmed(path string) string {
	b, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

func osImage() string {
	for l := range strings.Lines(readTrimmed("/etc/os-release")) {
		if v, ok := strings.CutPrefix(strings.TrimSpace(l), "PRETTY_NAME="); ok {
			return strings.Trim(v, `"`)
		}
	}
	return "Linux"
}

func memory() (total, free int64, err error) {
	b, err := os.ReadFile("/proc/meminfo")
	if err != nil {
		return 0, 0, err
	}
	for l := range strings.Lines(string(b)) {
		fields := strings.Fields(l)
		if len(fields) < 2 {
			continue
		}
		kib, _ := strconv.ParseInt(fields[1], 10, 64) // the two lines of interest always parse
		switch fields[0] {
		case "MemTotal:":
			total = kib << 10
		case "MemAvailable:":
			free = kib << 10
		}
	}
	if total == 0 {
		return 0, 0, errors.New("/proc/meminfo: no MemTotal")
	}
	return total, free, nil
}

// processes returns the number of process IDs in use and their limit. Both include threads.
func processes() (used, limit int64, err error) {
	if limit, err = strconv.ParseInt(readTrimmed("/proc/sys/kernel/pid_max"), 10, 64); err != nil {
		return 0, 0, fmt.Errorf("/proc/sys/kernel/pid_max: %w", err)
	}
	if threads, err := strconv.ParseInt(readTrimmed("/proc/sys/kernel/threads-max"), 10, 64); err == nil {
		limit = min(limit, threads)
	}
	fields := strings.Fields(readTrimmed("/proc/loadavg"))
	if len(fields) < 4 {
		return 0, 0, fmt.Errorf("/proc/loadavg: %q", fields)
	}
	_, all, _ := strings.Cut(fields[3], "/")
	if used, err = strconv.ParseInt(all, 10, 64); err != nil {
		return 0, 0, fmt.Errorf("/proc/loadavg: %w", err)
	}
	return used, limit, nil
}

// address returns the IPv4 address of the default route's interface, or else of the first interface that has one.
func (h *Host) address() (netip.Addr, error) {
	routes, err := netlink.RouteList(nil, netlink.FAMILY_V4)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("list routes: %w", err)
	}
	defaultLink := 0
	for _, r := range routes {
		if r.Dst == nil || r.Dst.IP.IsUnspecified() {
			if r.LinkIndex > 0 {
				defaultLink = r.LinkIndex
				break
			}
		}
	}
	addrs, err := netlink.AddrList(nil, netlink.FAMILY_V4)
	if err != nil {
		return netip.Addr{}, fmt.Errorf("list addresses: %w", err)
	}
	slices.SortStableFunc(addrs, func(a, b netlink.Addr) int {
		return cmp.Compare(interfaceRank(a, defaultLink), interfaceRank(b, defaultLink))
	})
	for _, a := range addrs {
		addr, ok := netip.AddrFromSlice(a.IP.To4())
		ownedByCNI := h.PluginRange.Contains(addr) && a.LinkIndex != defaultLink
		onHostInterface := interfaceRank(a, defaultLink) < loopbackRank && !isOwnInterface(a.Label) && !ownedByCNI
		if ok && addr.IsGlobalUnicast() && onHostInterface {
			return addr, nil
		}
	}
	return netip.Addr{}, nil
}

// loopbackRank sorts after every interface index.
const loopbackRank = 1 << 30

// interfaceRank returns the sort key of a's interface: defaultLink comes first, then the others by index, and
// loopback last.
func interfaceRank(a netlink.Addr, defaultLink int) int {
	switch a.LinkIndex {
	case defaultLink:
		return 0
	case 1: // lo has index 1 in every network namespace
		return loopbackRank
	}
	return a.LinkIndex
}
