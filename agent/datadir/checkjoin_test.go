package datadir

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// A single node can join as a worker without deleting anything.
func TestOnlyAJoiningServerIsToldToPurge(t *testing.T) {
	for role, want := range map[pki.Role]string{pki.RoleNode: `run "troupe down" and`, pki.RoleServer: `run "troupe down --purge" first`} {
		s := &settings.Settings{Join: pki.NewToken(role, [32]byte{}).Text()}
		s.DataDir = t.TempDir()
		if _, err := CheckJoin(s); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("as %s: got %v, want %q", role, err, want)
		}
	}
}
