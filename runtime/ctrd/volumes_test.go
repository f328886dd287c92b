//go:build integration

package ctrd_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
)

// importImage imports a busybox image that declares volumes. Its /home and /home/app belong to root and have mode 777,
// and its user "app" is 1000:1001.
func (m *testNode) importImage(t *testing.T, name string, volumes ...string) {
	t.Helper()
	config := v1.Config{Env: []string{"PATH=/bin"}, Volumes: map[string]struct{}{}}
	for _, v := range volumes {
		config.Volumes[v] = struct{}{}
	}
	archive, err := suite.Busybox(name, config)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Import(t.Context(), bytes.NewReader(archive)); err != nil {
		t.Fatal(err)
	}
}

// Each VOLUME of an image becomes a writable directory of the container, with the image's files at that path. A pod's
// own mount takes precedence, and "/" and the kernel's file systems are not covered.
func TestVolumesThatAnImageDeclares(t *testing.T) {
	m := newTestNode(t)
	// The pod's hostname is host-p1. m.output (real_test.go) runs a real container and returns what it printed.
	m.sandbox(t, sandboxSpec("p1"))
	m.importImage(t, "declares", "/new/folder", "relative", "/home/", "/etc", "/asked", "/", "/sys/fs/cgroup")
	host := t.TempDir()
	if err := os.WriteFile(host+"/mine", nil, 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, script, want string
		change             func(*container.Spec)
	}{
		{"no-layer-has-it", "echo x >/new/folder/x && echo x >/relative/x && ls /new/folder /relative", "/new/folder:\nx\n\n/relative:\nx\n", nil},
		{"each-container-has-its-own", "ls /new/folder", "", nil},
		{"a-root-that-cannot-be-written", "echo x >/new/folder/x && echo x >/home/x && ls /home; touch /x 2>/dev/null || echo no", "app\nx\nno\n", func(s *container.Spec) {
			s.Security.ReadOnlyRoot = true
		}},
		{"what-the-image-has-there", "grep -c app /etc/passwd; grep -c host-p1 /etc/hosts; stat -c %a /home /home/app", "1\n1\n777\n777\n", nil},
		{"another-user", "echo x >/new/folder/x && stat -c %u:%g /new/folder /home", "1000:1001\n0:0\n", func(s *container.Spec) { s.Security.User = "app" }},
		{"a-mount-wins", "ls /asked /home", "/asked:\nmine\n\n/home:\nmine\n", func(s *container.Spec) {
			s.Mounts = []container.Mount{{HostPath: host, ContainerPath: "/asked/"}, {HostPath: host, ContainerPath: "/home"}}
		}},
		{"the-kernels-stay", "[ -e /sys/fs/cgroup/cgroup.procs -o -e /sys/fs/cgroup/memory/cgroup.procs ] && echo yes", "yes\n", nil},
	} {
		s := m.spec("p1", c.name, c.script)
		s.Image = "declares"
		if c.change != nil {
			c.change(&s)
		}
		if got := m.output(t, s); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}

	// A volume keeps its data when Create is repeated, as after a crash. It is closed to the host's users and
	// removed with its container.
	s := m.spec("p1", "again", "echo x >/new/folder/x; sleep 1000")
	s.Image = "declares"
	m.start(t, s)
	dir := filepath.Join(m.config.DataDir, "pods", "p1", "containers", "again", "volumes")
	written := func() bool {
		found, err := filepath.Glob(dir + "/*/x")
		if err != nil {
			t.Fatal(err)
		}
		return len(found) == 1
	}
	must.Eventually(t, waitTimeout, "the container writes", written)
	if err := m.Create(t.Context(), s); err != nil || !written() {
		t.Errorf("repeat Create: error %v, data exists: %v; want it kept", err, written())
	}
	if st, err := os.Stat(dir); err != nil || st.Mode().Perm() != 0o700 {
		t.Errorf("the volumes' directory is %v, %v; want mode 0700", st, err)
	}
	if err := m.Remove(t.Context(), "again"); err != nil || written() {
		t.Errorf("Remove: error %v, data exists: %v; want it deleted", err, written())
	}

	m.importImage(t, "wrong", "/etc/passwd")
	s = m.spec("p1", "wrong", "true")
	s.Image = "wrong"
	if err := m.Create(t.Context(), s); !errors.Is(err, container.ErrInvalid) || !strings.Contains(err.Error(), "/etc/passwd") {
		t.Errorf("a file as a volume: %v; want ErrInvalid that names it", err)
	}
}
