//go:build integration

package ctrd_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// Each attempt adds a line to a file, and exits with the number of lines.
func TestAttemptsShareTheirFilesAndImage(t *testing.T) {
	m := newTestNode(t)
	m.sandbox(t, sandboxSpec("p1"))
	m.importImage(t, "app", "/first")
	first := must.Get(m.Image(t.Context(), "app"))(t)
	run := func(attempt uint32) {
		t.Helper()
		s := m.spec("p1", fmt.Sprint("c", attempt), "echo >>/runs; exit $(wc -l </runs)")
		s.Image, s.Attempt = "app", attempt
		s.KeepVolumes = true
		s.KeepFiles = attempt > 0 // a running pod can get the annotation
		must.Succeed(t, m.Create(t.Context(), s))
		m.start(t, s) // repeats Create
		c := m.waitExit(t, s.ID)
		if c.ExitCode != attempt+1 || c.OwnImage == nil || c.OwnImage.ID != first.ID {
			t.Fatalf("attempt %d: got %d lines and image %+v, want %d and %s", attempt, c.ExitCode, c.OwnImage, attempt+1, first.ID)
		}
	}
	run(0)
	m.importImage(t, "app", "/second")
	run(1)
	must.Succeed(t, m.Remove(t.Context(), "c0"))
	must.Succeed(t, m.Remove(t.Context(), "c0"))
	must.Succeed(t, m.RemoveImage(t.Context(), "app")) // also runs containerd's garbage collection
	m.restart(t, func(*ctrd.Config) {})
	run(2)

	if c := m.waitExit(t, "c1"); c.ExitCode != 2 {
		t.Errorf("got exit code %d for the previous attempt, want 2", c.ExitCode)
	}
	previous, latest := must.Get(m.Written(t.Context(), "c1"))(t), must.Get(m.Written(t.Context(), "c2"))(t)
	if previous != 0 || latest == 0 {
		t.Errorf("got %d and %d bytes, want the layer to count only for the latest attempt", previous, latest)
	}
	must.Succeed(t, m.RemoveSandbox(t.Context(), "p1"))
	if _, err := m.Written(t.Context(), "c0"); !errors.Is(err, container.ErrNotFound) {
		t.Errorf("got %v for the layer of a removed pod, want ErrNotFound", err)
	}
}
