//go:build integration && long

package ctrd_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
	"github.com/troupe-sh/troupe/runtime/internal/shimprobe"
)

// The container turns /etc/passwd into a FIFO, on which runc blocks, so that every start misses its deadline.
func TestALateProbeFailsOnlyInAThrottledContainer(t *testing.T) {
	const spin, quota = "while :; do :; done", 3000
	for name, c := range map[string]struct {
		shim, script    string
		quota, podQuota int64
	}{
		"an idle container":     {ourShim(t), "sleep 1000", 20_000, 20_000},
		"the container's limit": {ourShim(t), spin, quota, 0},
		"the pod's limit":       {ourShim(t), spin, 0, quota},
		"containerd's shim":     {"", spin, quota, quota},
	} {
		t.Run(name, func(t *testing.T) {
			m := newTestNode(t)
			m.restart(t, func(config *ctrd.Config) { config.ShimPath = c.shim })
			pod := sandboxSpec("p1")
			pod.Resources.CPUQuota = c.podQuota
			m.sandbox(t, pod)
			s := m.spec("p1", "c1", "rm /etc/passwd; mkfifo /etc/passwd; echo ready; "+c.script)
			s.Resources.CPUQuota = c.quota
			m.start(t, s)
			must.Eventually(t, waitTimeout, "the container is ready", func() bool { return m.logs.outputOf("c1") != "" })
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
			defer cancel()
			_, err := m.Exec(ctx, "c1", container.ExecSpec{Command: []string{"true"}, Timeout: time.Second})
			if wantResult := c.script == spin; !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, container.ErrGone) == wantResult {
				t.Errorf("got %v, want a timeout that counts against the container: %t", err, wantResult)
			}
			if errors.Is(err, shimprobe.ErrStartThrottled) != (c.script == spin) {
				t.Errorf("got %v, which has the wrong cause", err)
			}
			if c.shim != "" { // containerd's shim leaves runc until the container exits
				must.Eventually(t, time.Minute, "runc has exited", func() bool { return len(runcProcesses(m, "c1")) == 0 })
			}
		})
	}
}

func TestAProbeThatHasStartedIsNoThrottledStart(t *testing.T) {
	m := newTestNode(t)
	m.restart(t, func(config *ctrd.Config) { config.ShimPath = "" })
	m.sandbox(t, sandboxSpec("p1"))
	s := m.spec("p1", "c1", "sleep 1000")
	s.Resources.CPUQuota = 5000
	m.start(t, s)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err := m.Exec(ctx, "c1", container.ExecSpec{Command: []string{"sh", "-c", "while :; do :; done"}, Timeout: time.Hour})
	if !errors.Is(err, container.ErrGone) {
		t.Errorf("got %v, want no result", err)
	}
}
