package sandbox

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/moby/sys/user"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/thread"
	"github.com/troupe-sh/troupe/runtime/container"
)

// defaultSysctls let any user listen on any port and ping in the pod's own network namespace,
// as with Docker and containerd's CRI.
var defaultSysctls = sync.OnceValue(func() map[string]string {
	groups, _ := user.CurrentProcessGIDMap() // missing if the kernel has no user namespaces
	return map[string]string{
		"net.ipv4.ip_unprivileged_port_start": "0",
		"net.ipv4.ping_group_range":           pingGroupRange(groups),
	}
})

// pingGroupRange returns the widest range from group 0 that the kernel accepts under the agent's
// group ID map. Both ends must be mapped, and in ascending order outside the user namespace too.
func pingGroupRange(groups []user.IDMap) string {
	last := int64(math.MaxInt32)
	if root := slices.IndexFunc(groups, func(g user.IDMap) bool { return g.ID == 0 }); root >= 0 {
		var highest int64
		for _, g := range groups {
			if g.ParentID >= groups[root].ParentID && g.ID <= last {
				highest = max(highest, g.ID+g.Count-1)
			}
		}
		last = min(last, highest)
	}
	return fmt.Sprint("0 ", last)
}

// initialSysctls returns what to set in a new network namespace: the defaults, and those sysctls of the pod that
// an interface inherits when it is created.
func initialSysctls(spec container.SandboxSpec) map[string]string {
	values := maps.Clone(defaultSysctls())
	for key, value := range spec.Sysctls {
		inherited := strings.Contains(strings.ReplaceAll(key, "/", "."), ".conf.default.")
		if inherited && sysctlNamespace(key) == unix.CLONE_NEWNET {
			values[key] = value
		}
	}
	return values
}

// joinAndSetSysctls applies a pod's sysctls in its pinned namespaces.
func (s *Store) joinAndSetSysctls(spec container.SandboxSpec) error {
	if len(spec.Sysctls) == 0 {
		return nil
	}
	return thread.Apart(func() error {
		for _, ns := range pins {
			if path := ns.pathIn(s.Paths(spec)); path != "" && ns.flag != unix.CLONE_NEWUSER {
				if err := joinNamespace(path, ns.flag); err != nil {
					return err
				}
			}
		}
		return setSysctls(spec)
	})
}

// setSysctls applies a pod's sysctls, except its [ContainerSysctls], in the calling thread's namespaces.
func setSysctls(spec container.SandboxSpec) error {
	for _, key := range slices.Sorted(maps.Keys(spec.Sysctls)) {
		if !isNamespaced(key, spec) {
			return fmt.Errorf("sysctl %s would affect the host, not only the pod: %w", key, container.ErrInvalid)
		}
	}
	values := maps.Clone(spec.Sysctls)
	for key := range ContainerSysctls(spec) {
		delete(values, key)
	}
	return writeSysctls(values)
}

func writeSysctls(values map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(values)) {
		path := filepath.Join("/proc/sys", strings.ReplaceAll(key, ".", "/"))
		if err := os.WriteFile(path, []byte(values[key]), 0o644); err != nil {
			return fmt.Errorf("sysctl %s=%s: %w", key, values[key], err)
		}
	}
	return nil
}

// ContainerSysctls returns the sysctls that runc must set, because only a process in the pod's user namespace can.
func ContainerSysctls(spec container.SandboxSpec) map[string]string {
	if !spec.UserNamespace {
		return nil
	}
	values := map[string]string{}
	for key, value := range spec.Sysctls {
		if sysctlNamespace(key)&(unix.CLONE_NEWIPC|unix.CLONE_NEWUSER) != 0 {
			values[key] = value
		}
	}
	return values
}

// isNamespaced reports whether a sysctl belongs to a namespace that the pod does not share with the host.
func isNamespaced(key string, spec container.SandboxSpec) bool {
	switch sysctlNamespace(key) {
	case unix.CLONE_NEWNET, unix.CLONE_NEWUTS:
		return !spec.HostNetwork
	case unix.CLONE_NEWIPC:
		return !spec.HostIPC
	case unix.CLONE_NEWUSER:
		return spec.UserNamespace
	}
	return false
}

// sysctlNamespace returns the CLONE_NEW* flag of a sysctl's namespace, or 0.
func sysctlNamespace(key string) int {
	switch name := strings.ReplaceAll(key, "/", "."); {
	case strings.Contains(name, ".."):
		return 0
	case strings.HasPrefix(name, "net."):
		return unix.CLONE_NEWNET
	case name == "kernel.sem", strings.HasPrefix(name, "kernel.shm"), strings.HasPrefix(name, "kernel.msg"), strings.HasPrefix(name, "fs.mqueue."):
		return unix.CLONE_NEWIPC
	case name == "kernel.domainname":
		return unix.CLONE_NEWUTS
	case strings.HasPrefix(name, "user."):
		return unix.CLONE_NEWUSER
	}
	return 0
}
