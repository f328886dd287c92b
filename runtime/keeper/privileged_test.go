//go:build integration

package keeper_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// The keeper, which writes container logs, drops output while the disk is full. It reports the loss to an attached
// client, and in the log once there is space.
func TestDiskFull(t *testing.T) {
	dir := runDir(t)
	logs := filepath.Join(dir, "logs")
	if err := os.Mkdir(logs, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", logs, "tmpfs", 0, "size=128k"); err != nil {
		t.Fatalf("this test mounts a small file system and needs root: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(logs, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	// The helpers are in keeper_test.go. logOf puts the log below dir/logs, which is the small tmpfs, and openShim
	// opens the container's end of a FIFO.
	c := startKeeper(t, config(dir, discardLog()))
	l := logOf(dir, "c0")
	if err := c.Follow(t.Context(), l); err != nil {
		t.Fatal(err)
	}
	out, errs := openShim(t, l.Stdout), openShim(t, l.Stderr)
	ballast := filepath.Join(logs, "ballast")
	f, err := os.Create(ballast)
	if err != nil {
		t.Fatal(err)
	}
	if n, err := io.Copy(f, io.LimitReader(zeros{}, 1<<20)); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("wrote %d, %v; want ENOSPC", n, err)
	}
	f.Close()
	detach := attach(t, c, "c0")
	// The container must not block.
	if _, err := out.w.Write(bytes.Repeat([]byte("lost in a full disk\n"), 20_000)); err != nil {
		t.Fatal(err)
	}
	if err := detach(); err == nil || !strings.Contains(err.Error(), "bytes of output lost") {
		t.Errorf("the attached client got %v, want the loss", err)
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	errs.close()
	fmt.Fprint(out.w, "after\n")
	out.close()
	if err := c.Forget(t.Context(), "c0"); err != nil {
		t.Fatal(err)
	}
	if got := logged(t, l.Path, "stdout"); !bytes.HasSuffix(got, []byte("after\n")) {
		t.Errorf("log ends with %q", got[max(0, len(got)-100):])
	}
	if got := logged(t, l.Path, "stderr"); !bytes.Contains(got, []byte("bytes of output lost: write")) {
		t.Errorf("the log does not report the loss: %q", got)
	}
}

// The keeper's program is also PID 1 of a pod with shareProcessNamespace. It must reap orphans, including one from
// before it was ready. Here it starts reaping when its stdin is closed.
func TestInitReaps(t *testing.T) {
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(exe, "init")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID}
	begin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatalf("this test makes a process namespace and needs root: %v", err)
	}
	defer func() { _ = cmd.Process.Kill() }()
	pid := strconv.Itoa(cmd.Process.Pid)
	// orphan leaves a short-lived orphan process in init's PID namespace.
	orphan := func() {
		t.Helper()
		if b, err := exec.Command("nsenter", "--target", pid, "--pid", "sh", "-c", "true &").CombinedOutput(); err != nil {
			t.Fatalf("nsenter: %v: %s", err, b)
		}
	}
	children := func() string {
		var all string
		tasks, _ := filepath.Glob("/proc/" + pid + "/task/*/children")
		for _, p := range tasks {
			b, _ := os.ReadFile(p)
			all += string(b)
		}
		return strings.TrimSpace(all)
	}
	reaped := func(which string) {
		t.Helper()
		until(t, func() bool { return children() == "" }, func() string { return which + " is not reaped: " + children() })
	}
	orphan()
	if children() == "" {
		t.Fatal("there is no orphan")
	}
	if err := begin.Close(); err != nil {
		t.Fatal(err)
	}
	reaped("the earlier orphan")
	orphan()
	reaped("the later orphan")
	if err := cmd.Process.Signal(unix.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("init exited with %v, want success", err)
	}
}
