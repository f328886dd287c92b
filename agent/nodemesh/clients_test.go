package nodemesh

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/api/troupev1"
)

// The setting lists the hosts outside the cluster that can reach pods through this node. Its default is none in a
// strict WireGuard mesh. A mesh from an older release is not strict: it stays open to all hosts, with a warning.
// topology (mesh_test.go) takes a version, a phase and the member nodes. The second newMesh simulates a restart.
// Version 2 lacks the field Strict, which must not clear it.
func TestOnlyAnUpgradedMeshIsOpenByDefault(t *testing.T) {
	for _, c := range []struct {
		strict        bool
		setting, want string
		warnings      int
	}{
		{true, "", "[]", 0},
		{true, "192.168.1.9/24, fd00::7", "[192.168.1.0/24 fd00::7/128]", 0},
		{false, "", "[0.0.0.0/0 ::/0]", 1},
		{false, "none", "[]", 0},
		{false, "0.0.0.0/0", "[0.0.0.0/0]", 0},
	} {
		file := filepath.Join(t.TempDir(), "mesh.json")
		joined := topology(1, troupev1.MeshOn, "a")
		joined.Strict = c.strict
		if err := newMesh(file).Joined(joined); err != nil {
			t.Fatal(err)
		}
		m := newMesh(file)
		m.config.Settings.WireGuard.ExternalClients = c.setting
		m.adoptTopology(topology(2, troupev1.MeshOn, "a"), false) // as an older server sends it
		warnings, err := m.Observe(t.Context())
		if got := fmt.Sprint(m.externalClients(m.Topology())); got != c.want || len(warnings) != c.warnings || err != nil {
			t.Errorf("%+v: clients %s, warnings %v, error %v", c, got, warnings, err)
		}
	}
}
