//go:build integration

package ctrd_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// Troupe has its own containerd shim. If that cannot start, containers must still run, under containerd's default
// shim.
func TestContainerdsShimReplacesOneThatCannotStart(t *testing.T) {
	for name, mode := range map[string]os.FileMode{"fails": 0o755, "not executable": 0o644} {
		t.Run(name, func(t *testing.T) {
			broken := filepath.Join(t.TempDir(), container.Shim)
			if err := os.WriteFile(broken, []byte("#!/bin/sh\necho unknown protocol >&2\nexit 1\n"), mode); err != nil {
				t.Fatal(err)
			}
			// The helpers are in ctrd_test.go and real_test.go. The pod p1 has the hostname host-p1, and m.restart
			// restarts the agent with a changed configuration.
			m := newTestNode(t)
			m.restart(t, func(c *ctrd.Config) { c.ShimPath = broken })
			m.sandbox(t, sandboxSpec("p1"))
			for _, id := range []string{"first", "second"} {
				m.start(t, m.spec("p1", id, "sleep 1000"))
				if _, shim := m.shimOf(t, id); shim != "containerd-shim-runc-v2" {
					t.Errorf("%s runs under %s; want containerd-shim-runc-v2", id, shim)
				}
				if out, _ := m.run(t, id, "hostname", container.ExecSpec{}); out != "host-p1\n" {
					t.Errorf("%s printed %q; want the pod's hostname", id, out)
				}
			}
		})
	}
}
