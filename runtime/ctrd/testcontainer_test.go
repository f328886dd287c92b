//go:build integration

package ctrd_test

import (
	"testing"

	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

func TestTheTestContainerFindsABrokenRunc(t *testing.T) {
	keeper, err := build("troupe-keeper")
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		change func(*ctrd.Config)
		want   nodecheck.Outcome
	}{
		"Troupe's shim":     {func(*ctrd.Config) {}, nodecheck.Passed},
		"containerd's shim": {func(c *ctrd.Config) { c.ShimPath = "" }, nodecheck.Passed},
		"a dynamic keeper":  {func(c *ctrd.Config) { c.KeeperPath = "/bin/true" }, nodecheck.Passed},
		"a missing keeper":  {func(c *ctrd.Config) { c.KeeperPath += ".missing" }, nodecheck.Inconclusive},
		"a broken runc":     {func(c *ctrd.Config) { c.Runtimes = map[string]string{"runc": "/bin/false"} }, nodecheck.Failed},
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
			if cgroup.Exists(m.config.CgroupParent + "-test") {
				t.Error("the test container's cgroup remains")
			}
		})
	}
}
