//go:build integration

package ctrd_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

func TestTheTestContainerFindsABrokenRunc(t *testing.T) {
	keeper, err := build("troupe-keeper")
	if err != nil {
		t.Fatal(err)
	}
	shimWithoutRunc := filepath.Join(t.TempDir(), container.Shim)
	if err := os.WriteFile(shimWithoutRunc, []byte("#!/bin/sh\nPATH=/nonexistent exec "+ourShim(t)+` "$@"`), 0o755); err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		change func(*ctrd.Config)
		want   nodecheck.Outcome
	}{
		"Troupe's shim":          {func(*ctrd.Config) {}, nodecheck.Passed},
		"containerd's shim":      {func(c *ctrd.Config) { c.ShimPath = "" }, nodecheck.Passed},
		"a dynamic keeper":       {func(c *ctrd.Config) { c.KeeperPath = "/bin/true" }, nodecheck.Passed},
		"a missing keeper":       {func(c *ctrd.Config) { c.KeeperPath += ".missing" }, nodecheck.Passed},
		"a linked run directory": {func(c *ctrd.Config) { c.RunDir = "/proc/self/root" + c.RunDir }, nodecheck.Passed},
		"a missing runc":         {func(c *ctrd.Config) { c.ShimPath = shimWithoutRunc }, nodecheck.Failed},
		"a broken runc":          {func(c *ctrd.Config) { c.Runtimes = map[string]string{"runc": "/bin/false"} }, nodecheck.Failed},
	} {
		t.Run(name, func(t *testing.T) {
			m := newTestNode(t)
			m.restart(t, func(c *ctrd.Config) {
				c.KeeperPath = keeper
				test.change(c)
			})
			for range 3 { // a container that remained would make the next test inconclusive
				if got := m.TestContainer(t.Context()); got.Outcome != test.want {
					t.Errorf("got %+v, want the outcome %q", got, test.want)
				}
			}
			if cgroup.Exists(m.config.CgroupParent + "-test-container") {
				t.Error("the test container's cgroup remains")
			}
		})
	}
}
