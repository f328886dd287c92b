//go:build integration

package ctrd_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// An image volume is executable and read-only. Its subPath can be a directory or a file, and cannot leave the image.
func TestImageVolumeMounts(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	// "tools" is another busybox image. Its /etc/group starts with root, and its /etc/passwd ends with the user app.
	// m.output (real_test.go) runs a real container and returns what it printed.
	m.importImage(t, "tools")
	mounting := func(id, script string, mounts ...container.Mount) container.Spec {
		s := m.spec("p1", id, script)
		s.Mounts = mounts
		return s
	}
	whole := container.Mount{Image: "tools", ContainerPath: "/tools"}
	got := m.output(t, mounting("all", "/tools/bin/busybox echo runs; touch /tools/x 2>/dev/null || echo no; cat /accounts/group; cat /one", whole,
		container.Mount{Image: "tools", SubPath: "etc", ContainerPath: "/accounts"},
		container.Mount{Image: "tools", SubPath: "./etc/passwd", ContainerPath: "/one"},
	))
	if !strings.HasPrefix(got, "runs\nno\nroot:x:0:\n") || !strings.HasSuffix(got, ":/home/app:/bin/sh\n") {
		t.Errorf("the container printed %q; want runs, no, and the image's group and passwd files", got)
	}
	for subPath, wantErr := range map[string]string{"none/such": `"none/such" of image tools`, "../../../../etc/machine-id": "machine-id"} {
		err := m.Create(t.Context(), mounting("part", "true", container.Mount{Image: "tools", SubPath: subPath, ContainerPath: "/x"}))
		if !errors.Is(err, container.ErrInvalid) || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("subPath %s: got %v, want ErrInvalid that names it", subPath, err)
		}
	}

	// The mount survives image removal, an agent restart and a reboot before the container starts. The script also
	// waits for touch to exit, because the container's exit would kill it.
	s := mounting("lasts", "while ! test -e /tmp/go || /tools/bin/busybox pidof touch >/dev/null; do sleep 0.01; done; /tools/bin/busybox echo still", whole)
	if err := m.Create(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	found, err := filepath.Glob(filepath.Join(m.config.DataDir, "pods/p1/containers/lasts/images/*"))
	if err != nil || len(found) != 1 {
		t.Fatalf("mounted at %v, %v; want one mount point", found, err)
	}
	if err := unix.Unmount(found[0], 0); err != nil {
		t.Fatal(err)
	}
	m.start(t, s)
	if err := m.RemoveImage(t.Context(), "tools"); err != nil {
		t.Fatal(err)
	}
	next := m.connect(t)
	defer next.Close()
	if c, err := next.Container(t.Context(), "lasts"); err != nil || len(c.Mounted) != 1 {
		t.Errorf("adopted: %+v, %v; want one mounted image", c, err)
	}
	if code, err := next.Exec(t.Context(), "lasts", container.ExecSpec{Command: []string{"touch", "/tmp/go"}}); err != nil || code != 0 {
		t.Fatalf("exec: exit code %d, %v; want 0", code, err)
	}
	if c := m.waitExit(t, "lasts"); c.ExitCode != 0 {
		t.Errorf("exit code %d, want 0: %s", c.ExitCode, m.logs.outputOf("lasts"))
	}
	if err := next.Remove(t.Context(), "lasts"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(found[0]); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the mount point remains after Remove: %v", err)
	}
}
