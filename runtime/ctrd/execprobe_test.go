//go:build integration

package ctrd_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// A probe is an exec with a timeout.
var probeSpec = container.ExecSpec{Timeout: waitTimeout}

func TestAProbeNeedsNeitherContainerdNorTheShim(t *testing.T) {
	t.Run("an ordinary pod", func(t *testing.T) { testProbeWithoutContainerd(t, false) })
	t.Run("an at-most-once pod", func(t *testing.T) { testProbeWithoutContainerd(t, true) })
}

func testProbeWithoutContainerd(t *testing.T, leased bool) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "sleep 1000")
	s.Lease = leased
	s.Env, s.WorkingDir, s.TTY = []string{"MINE=1"}, "/tmp", true
	s.Security.User, s.Security.Groups, s.Security.NoNewPrivs, s.Security.DropCaps = "app", []int64{60}, true, []string{"CHOWN"}
	m.start(t, s)
	const describe = `id; pwd; env | sort; ulimit -n; cd /proc/self; grep -E '^(Cap|Seccomp|NoNew|Umask|SigBlk)' status
		cat cgroup oom_score_adj attr/current; for ns in ns/*; do readlink $ns; done; ls /proc/self/fd; echo reopened >/dev/stdout; exit 3`
	want, _ := m.run(t, "c1", describe, container.ExecSpec{})
	m.restart(t, func(*ctrd.Config) {})
	t.Setenv("PATH", "/nowhere") // only containerd has to know where runc is
	shim, _ := m.shimOf(t, "c1")
	for _, pid := range []int{must.Get(daemon())(t).PID, shim} {
		must.Succeed(t, syscall.Kill(pid, syscall.SIGSTOP))
		defer func() { must.Succeed(t, syscall.Kill(pid, syscall.SIGCONT)) }()
	}

	if got, code := m.run(t, "c1", describe, probeSpec); got != want || code != 3 {
		t.Errorf("got the code %d and\n%s\nwant 3 and, as for any exec,\n%s", code, got, want)
	}
	if _, err := m.Exec(t.Context(), "c1", container.ExecSpec{Command: []string{"missing"}, Timeout: waitTimeout}); !errors.Is(err, container.ErrInvalid) {
		t.Errorf("a missing program: got %v, want ErrInvalid", err)
	}
	_, err := m.Exec(t.Context(), "c1", container.ExecSpec{Command: []string{"sh", "-c", "sleep 777 | cat"}, Timeout: 200 * time.Millisecond})
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, container.ErrGone) {
		t.Errorf("a command that hangs: got %v, want only DeadlineExceeded", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err = m.Exec(ctx, "c1", container.ExecSpec{Command: []string{"sh", "-c", "echo >&2; sleep 777 | cat"}, Stderr: onOutput(cancel), Timeout: time.Hour})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled probe: got %v, want Canceled", err)
	}
	m.run(t, "c1", "sleep 888 &", probeSpec)
	if left, _ := m.run(t, "c1", "ps", probeSpec); strings.Contains(left, "sleep 777") || !strings.Contains(left, "sleep 888") {
		t.Errorf("want only the background child of the probe that has exited by itself, got\n%s", left)
	}
}

func TestAProbeWorksIfTheShimsProgramLacksTheAction(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	older := filepath.Join(t.TempDir(), container.Shim)
	must.Succeed(t, os.WriteFile(older, []byte("#!/bin/sh\necho usage >&2; exit 1"), 0o755))
	m.restart(t, func(c *ctrd.Config) { c.ShimPath = older })
	var stderr bytes.Buffer
	if _, code := m.run(t, "c1", "echo sick >&2; exit 3", container.ExecSpec{Stderr: &stderr, Timeout: waitTimeout}); code != 3 || stderr.String() != "sick\n" {
		t.Errorf("got the code %d and %q, want those of the command", code, &stderr)
	}
}

func TestUnkillableProbesDoNotPileUp(t *testing.T) {
	m := newTestNode(t)
	volume := t.TempDir()
	must.Succeed(t, exec.Command("mkfs.ext4", "-q", volume+".img", "16M").Run())
	must.Succeed(t, exec.Command("mount", "-o", "loop", volume+".img", volume).Run())
	defer func() { must.Succeed(t, syscall.Unmount(volume, syscall.MNT_DETACH)) }()
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "sleep 1000")
	s.Mounts = append(s.Mounts, container.Mount{HostPath: volume, ContainerPath: "/data"})
	m.start(t, s)
	write := container.ExecSpec{Command: []string{"touch", "/data/alive"}, Timeout: 2 * time.Second}
	func() {
		must.Succeed(t, exec.Command("fsfreeze", "-f", volume).Run())
		defer func() { must.Succeed(t, exec.Command("fsfreeze", "-u", volume).Run()) }()
		for range 2 {
			if _, err := m.Exec(t.Context(), "c1", write); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, container.ErrGone) {
				t.Errorf("got %v, want only DeadlineExceeded", err)
			}
		}
		if left, _ := m.run(t, "c1", "ps", probeSpec); strings.Count(left, "touch") > 1 {
			t.Errorf("want at most one stuck probe, got\n%s", left)
		}
	}()
	write.Timeout = waitTimeout
	if code, err := m.Exec(t.Context(), "c1", write); code != 0 || err != nil {
		t.Errorf("after the thaw: got %d and %v, want success", code, err)
	}
}
