//go:build integration

package ctrd_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// onOutput is a writer that calls a function, and discards the data.
type onOutput func()

func (f onOutput) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

// containerd or the shim is stopped as soon as a command prints, so the stall begins in the middle of an exec.
func TestAStallIsNotChargedToAnExec(t *testing.T) {
	m := newTestNode(t)
	m.restart(t, func(c *ctrd.Config) { c.ShimPath = "" }) // only with containerd's shim do probes pass through both
	m.sandbox(t, sandboxSpec("p1"))
	m.start(t, m.spec("p1", "c1", "sleep 1000"))
	containerd, err := daemon()
	if err != nil {
		t.Fatal(err)
	}
	shim, _ := m.shimOf(t, "c1")
	for name, pid := range map[string]int{"containerd": containerd.PID, "shim": shim} {
		t.Run(name, func(t *testing.T) {
			signal := func(s syscall.Signal) {
				if err := syscall.Kill(pid, s); err != nil {
					t.Error(err)
				}
			}
			defer signal(syscall.SIGCONT)
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			_, err := m.Exec(ctx, "c1", container.ExecSpec{
				Command: []string{"sh", "-c", "sleep 0.2; echo running; exec sleep 777"},
				Stdout:  onOutput(sync.OnceFunc(func() { signal(syscall.SIGSTOP) })),
				Timeout: 5 * time.Second,
			})
			if !errors.Is(err, container.ErrGone) {
				t.Errorf("an exec that the stall interrupted: got %v, want ErrGone", err)
			}

			healthy := container.ExecSpec{Command: []string{"true"}, Timeout: waitTimeout}
			ctx, cancel = context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if _, err := m.Exec(ctx, "c1", healthy); !errors.Is(err, container.ErrGone) {
				t.Errorf("an exec during the stall: got %v, want ErrGone", err)
			}

			signal(syscall.SIGCONT)
			if code, err := m.Exec(t.Context(), "c1", healthy); code != 0 || err != nil {
				t.Errorf("an exec after the stall: got the code %d and %v, want success", code, err)
			}
			if left := m.processes(t, "c1"); strings.Contains(left, "sleep 777") {
				t.Errorf("the interrupted exec is still running:\n%s", left)
			}
		})
	}
}
