//go:build integration

package ctrd_test

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

func TestAnInterruptedAdoptionSparesASlowContainerd(t *testing.T) {
	dir := filepath.Join(base, "slow")
	config := ctrd.PrivateConfig{RunDir: filepath.Join(dir, "run"), DataDir: filepath.Join(dir, "data"), Log: slog.New(slog.DiscardHandler)}
	d := must.Get(ctrd.Private(t.Context(), config))(t)
	t.Cleanup(func() { must.Succeed(t, d.Stop(context.Background())) })
	must.Succeed(t, syscall.Kill(d.PID, syscall.SIGSTOP))
	must.Succeed(t, unix.Waitid(unix.P_PID, d.PID, new(unix.Siginfo), unix.WSTOPPED|unix.WNOWAIT, nil))

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := ctrd.Private(ctx, config); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("adopting a stopped containerd: got %v, want the context's error", err)
	}
	must.Succeed(t, syscall.Kill(d.PID, syscall.SIGCONT))
	if adopted := must.Get(ctrd.Private(t.Context(), config))(t); adopted.PID != d.PID {
		t.Errorf("containerd was process %d and is %d", d.PID, adopted.PID)
		d = adopted
	}
}
