package sandbox

import (
	"strings"
	"testing"

	"github.com/moby/sys/user"

	"github.com/troupe-sh/troupe/runtime/container"
)

// The kernel accepts a ping_group_range only if both ends are mapped in the agent's user namespace, and ascend outside
// it too. Each key is a gid_map, with lines of "INSIDE OUTSIDE COUNT". Without a user namespace, the range ends at the
// kernel's maximum, 2147483647.
func TestPingGroupRangeIsMapped(t *testing.T) {
	for gidMap, want := range map[string]string{
		"":                                      "0 2147483647",
		"0 0 4294967295":                        "0 2147483647",
		"0 100000 65536":                        "0 65535",
		"0 100000 44\n44 44 1\n45 100045 65491": "0 65535",
		"0 100000 65536\n65536 1000 1":          "0 65535",
	} {
		groups, err := user.ParseIDMap(strings.NewReader(gidMap))
		if got := pingGroupRange(groups); got != want || err != nil {
			t.Errorf("map %q: got %q, %v; want %q", gidMap, got, err, want)
		}
	}
}

// wantRunc marks the sysctls that only a process in the pod's user namespace can set, and so are left to runc.
func TestASysctlNeedsThePodsOwnNamespace(t *testing.T) {
	for key, wantRunc := range map[string]bool{
		"net/core/somaxconn": false, "kernel.domainname": false, "kernel.shmmax": true, "user.max_user_namespaces": true,
	} {
		own := container.SandboxSpec{UserNamespace: true, Sysctls: map[string]string{key: "1"}}
		if !isNamespaced(key, own) {
			t.Errorf("%s is rejected in the pod's own namespace", key)
		}
		if isNamespaced(key, container.SandboxSpec{HostNetwork: true, HostIPC: true}) {
			t.Errorf("%s is allowed in the host's namespace", key)
		}
		if _, got := ContainerSysctls(own)[key]; got != wantRunc {
			t.Errorf("%s: left to runc is %t, want %t", key, got, wantRunc)
		}
	}
}
