package upgrade

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/troupe-sh/troupe/api/kubeversion"
)

// emulatingCluster restarts one server at each query after the confirmation, except the server named stuck.
type emulatingCluster struct {
	cluster
	all      []node
	stuck    string
	required []string
}

// newEmulatingCluster returns two servers and a worker. Their binaries support Kubernetes 1.37 (Latest), but the
// servers still serve 1.36 (Oldest).
func newEmulatingCluster() *emulatingCluster {
	old := kubeversion.Oldest.String()
	return &emulatingCluster{all: []node{
		{name: "a", role: leader, kubernetes: old, supportsLatest: true},
		{name: "b", role: follower, kubernetes: old, supportsLatest: true},
		{name: "w", role: worker, supportsLatest: true},
	}}
}

func (c *emulatingCluster) nodes(context.Context) ([]node, error) {
	next := slices.IndexFunc(c.all, func(n node) bool { return n.emulates() && n.name != c.stuck })
	if len(c.required) > 0 && next >= 0 {
		c.all[next].kubernetes = kubeversion.Latest.String()
	}
	return slices.Clone(c.all), nil
}

// requireFeature is the call that confirms the upgrade.
func (c *emulatingCluster) requireFeature(_ context.Context, name string) error {
	c.required = append(c.required, name)
	return nil
}

// Upgraded servers emulate the old Kubernetes version until "troupe upgrade --confirm". That cannot be undone, so every
// node must have finished its upgrade, and every server must be able to restart. "<nil>" means no error.
func TestConfirm(t *testing.T) {
	for name, c := range map[string]struct {
		prepare   func(*emulatingCluster, *upgrader)
		want      string // in the output or the error
		confirmed bool
	}{
		"all nodes are upgraded":    {func(*emulatingCluster, *upgrader) {}, "b: waiting for a restart\nthe cluster serves Kubernetes 1.37\n<nil>", true},
		"a dry run":                 {func(_ *emulatingCluster, u *upgrader) { u.dryRun = true }, "(dry run)\n<nil>", false},
		"a worker is not upgraded":  {func(c *emulatingCluster, _ *upgrader) { c.all[2].supportsLatest = false }, "finished their upgrade: w;", false},
		"a server can roll back":    {func(c *emulatingCluster, _ *upgrader) { c.all[1].restarting = true }, "finished their upgrade: b;", false},
		"a server is down":          {func(c *emulatingCluster, _ *upgrader) { c.all[1].unreachable = true }, "must restart: b;", false},
		"a server does not restart": {func(c *emulatingCluster, _ *upgrader) { c.stuck = "a" }, "have not restarted: a.", true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var out strings.Builder
				cluster := newEmulatingCluster()
				u := &upgrader{cluster: cluster, out: &out, progress: &out}
				c.prepare(cluster, u)
				fmt.Fprint(&out, u.confirm(t.Context()))
				if confirmed := len(cluster.required) > 0; confirmed != c.confirmed || !strings.Contains(out.String(), c.want) {
					t.Errorf("confirmed: %t, with %q; want %t, with %q", confirmed, &out, c.confirmed, c.want)
				}
			})
		})
	}
}

func TestConfirmationIsSuggestedOnlyWhenItIsPossible(t *testing.T) {
	for _, downgraded := range []bool{false, true} {
		var progress strings.Builder
		cluster := newEmulatingCluster()
		cluster.all[0].supportsLatest = !downgraded
		(&upgrader{cluster: cluster, progress: &progress}).suggestConfirmation(t.Context())
		if suggested := strings.Contains(progress.String(), "--confirm"); suggested == downgraded {
			t.Errorf("downgraded: %t, but the output is %q", downgraded, &progress)
		}
	}
}
