//go:build integration

package ctrd_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

func ownerOf(t *testing.T, path string) uint32 {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Sys().(*syscall.Stat_t).Uid
}

// With hostUsers: false, each pod's root is a different unprivileged host user, yet files in the image and in volumes
// appear as root's. "shared" also shares a PID namespace. A pin is a bind mount that keeps a namespace open.
func TestUserNamespaces(t *testing.T) {
	if err := os.Chmod(base, 0o711); err != nil { // as /run and /var/lib are, for the pods' users
		t.Fatal(err)
	}
	m := newTestNode(t)
	// troupe-keeper is PID 1 of a pod with a shared PID namespace, like the pause container.
	keeper, err := build("troupe-keeper")
	if err != nil {
		t.Fatal(err)
	}
	m.restart(t, func(c *ctrd.Config) { c.KeeperPath = keeper })
	volume := t.TempDir()
	roots := map[uint32]bool{0: true}
	for _, id := range []string{"plain", "shared"} {
		// The pod's hostname is host-ID (real_test.go), which the container uses as a file name in the volume.
		spec := sandboxSpec(id)
		spec.UserNamespace, spec.SharePID = true, id == "shared"
		spec.Sysctls = map[string]string{"kernel.shm_rmid_forced": "1", "net.core.somaxconn": "77"}
		m.sandbox(t, spec)
		s := m.spec(id, id+"-c", "touch /volume/$HOSTNAME /file /dev/shm/file && echo started >/dev/stdout; sleep 1000")
		s.Mounts = []container.Mount{{HostPath: volume, ContainerPath: "/volume"}}
		m.start(t, s)
		must.Eventually(t, waitTimeout, "the container has written its files", func() bool { return m.logs.outputOf(s.ID) != "" })
		if got := m.logs.outputOf(s.ID); got != "started\n" {
			t.Fatalf("%s: unexpected output: %s", id, got)
		}
		c, err := m.Container(t.Context(), s.ID)
		if err != nil {
			t.Fatal(err)
		}
		root := ownerOf(t, fmt.Sprint("/proc/", c.PID))
		if roots[root] {
			t.Errorf("%s runs as host user %d, which is root or another pod's", id, root)
		}
		roots[root] = true
		if owner := ownerOf(t, filepath.Join(volume, "host-"+id)); owner != 0 {
			t.Errorf("%s: a file that root wrote to a volume belongs to %d on disk", id, owner)
		}

		// A lost pin is restored from the running container, by a new agent.
		m.restart(t, func(*ctrd.Config) {})
		if err := unix.Unmount(filepath.Join(m.config.RunDir, "netns", id, "user"), unix.MNT_DETACH); err != nil {
			t.Fatal(err)
		}
		m.sandbox(t, spec)
		const script = `echo $(cat /proc/self/uid_map /proc/sys/kernel/shm_rmid_forced /proc/sys/net/core/somaxconn) $(stat -c %u /bin/busybox /etc/hosts /dev/shm/file)`
		// The UID map, the two sysctls, and the owners of the three files. A pod gets 65536 IDs.
		want := fmt.Sprintf("0 %d 65536 1 77 0 0 0", root)
		var out bytes.Buffer
		if _, err := m.Exec(t.Context(), s.ID, container.ExecSpec{Command: []string{"sh", "-c", script}, Stdout: &out}); err != nil || strings.TrimSpace(out.String()) != want {
			t.Errorf("%s: exec prints %q, %v; want %q", id, out.String(), err, want)
		}
		second := m.spec(id, id+"-second", script)
		second.Security.Privileged = id == "shared" // which must not try to remount /sys
		m.start(t, second)
		must.Eventually(t, waitTimeout, "the second container prints", func() bool { return m.logs.outputOf(id+"-second") != "" })
		if got := strings.TrimSpace(m.logs.outputOf(id + "-second")); got != want {
			t.Errorf("%s: a second container prints %q, want %q", id, got, want)
		}
	}

	// With no container running, a partly lost sandbox gets new namespaces.
	for _, id := range []string{"plain-c", "plain-second"} {
		if err := m.Remove(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	if err := unix.Unmount(filepath.Join(m.config.RunDir, "netns/plain/net"), unix.MNT_DETACH); err != nil {
		t.Fatal(err)
	}
	spec := sandboxSpec("plain")
	spec.UserNamespace = true
	m.sandbox(t, spec)
	m.output(t, m.spec("plain", "plain-third", "test -e /sys/class/net/eth0"))
	if left, err := os.ReadDir(filepath.Join(m.config.RunDir, "idmapped")); err != nil || len(left) > 0 {
		t.Errorf("staged mounts are left: %v, %v", left, err)
	}
}
