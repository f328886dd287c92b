package ctrd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/moby/sys/userns"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/troupe-sh/troupe/runtime/cgroup"
)

const cgroupDir = "/sys/fs/cgroup"

// sysMounts returns the mounts of /sys and the cgroups, which only a privileged container can write.
func (in *specInput) sysMounts() ([]specs.Mount, error) {
	if !in.Security.Privileged {
		return []specs.Mount{kernelMount("sysfs", "/sys", "ro"), kernelMount("cgroup", cgroupDir, "relatime", "ro")}, nil
	}
	mounts := []specs.Mount{kernelMount("sysfs", "/sys", "rw")}
	canRemount := !in.sandboxSpec.UserNamespace && !userns.RunningInUserNS() // it needs the host's root user
	if canRemount && !in.sandboxSpec.HostNetwork {
		// A network namespace has one sysfs superblock, which is read-only if an unprivileged container mounted it
		// first. That container's own mount stays read-only.
		mounts = append(mounts, kernelMount("sysfs", "/sys", "remount", "rw"))
	}
	cgroups := kernelMount("cgroup", cgroupDir, "relatime", "rw")
	if cgroup.Unified() {
		host, err := mount.Lookup(cgroupDir)
		if err != nil {
			return nil, fmt.Errorf("read the mount options of %s: %w", cgroupDir, err)
		}
		cgroups.Options = append(cgroups.Options, hierarchyOptions(host.VFSOptions)...)
	}
	return append(mounts, cgroups), nil
}

func kernelMount(fileSystem, at string, options ...string) specs.Mount {
	return specs.Mount{Destination: at, Type: fileSystem, Source: fileSystem, Options: append([]string{"nosuid", "noexec", "nodev"}, options...)}
}

// hierarchyOptions returns the options of a cgroup v2 superblock that apply to the whole host. A mount in the
// host's cgroup namespace clears those that it does not repeat.
func hierarchyOptions(superblock string) []string {
	hostWide := []string{"favordynmods", "memory_hugetlb_accounting", "memory_localevents", "memory_recursiveprot", "nsdelegate", "pids_localevents"}
	return slices.DeleteFunc(strings.Split(superblock, ","), func(option string) bool { return !slices.Contains(hostWide, option) })
}
