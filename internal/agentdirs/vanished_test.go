//go:build linux

package agentdirs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// recordedAgent returns the directories of an agent that has started on a host without other agents.
func recordedAgent(t *testing.T) Dirs {
	t.Helper()
	hostDir := recordsDir
	recordsDir = filepath.Join(t.TempDir(), "agents")
	t.Cleanup(func() { recordsDir = hostDir })
	d := Dirs{Data: t.TempDir(), Run: t.TempDir()}
	must.Succeed(t, d.CheckVanished(), d.Write(Settings{Node: "n1", RunDir: d.Run, ContainerdNamespace: d.Name()}), d.RecordOnHost())
	return d
}

func TestAVanishedDataDirectoryIsRefusedUntilItIsBack(t *testing.T) {
	d := recordedAgent(t)
	must.Succeed(t, d.CheckVanished(), os.Rename(d.Data, d.Data+".disk"))
	if err := d.CheckVanished(); err == nil || !strings.Contains(err.Error(), d.Command("down", "--purge")) {
		t.Errorf("without the directory: got %v, want a refusal that names the purge", err)
	}
	must.Succeed(t, os.MkdirAll(filepath.Join(d.Data, "volumes"), 0o755), os.WriteFile(d.Log(), nil, 0o600))
	if s, vanished := d.Vanished(); !vanished || s.ContainerdNamespace != d.Name() {
		t.Errorf("a mount point with a log has vanished: %t, with the settings %+v", vanished, s)
	}
	if err := (Dirs{Data: t.TempDir(), Run: t.TempDir()}).CheckVanished(); err != nil {
		t.Errorf("a second agent is refused: %v", err)
	}
	must.Succeed(t, os.RemoveAll(d.Data), os.Rename(d.Data+".disk", d.Data), d.CheckVanished())
}

func TestAPurgeLeavesNoRecord(t *testing.T) {
	d := recordedAgent(t)
	must.Succeed(t, d.Write(Settings{RunDir: d.Run, ContainerdNamespace: "other"}), d.RecordOnHost())
	must.Succeed(t, d.RemoveHostRecord(), os.RemoveAll(d.Data), d.CheckVanished())
	if exists(recordsDir) {
		t.Errorf("%s still exists", recordsDir)
	}
}

// A record of the old path would let a purge there delete the containers of the moved node.
func TestTheRecordFollowsAMove(t *testing.T) {
	original := recordedAgent(t)
	moved := Dirs{Data: original.Data + ".moved", Run: original.Run}
	must.Succeed(t, os.Rename(original.Data, moved.Data), moved.CheckVanished(), moved.RecordOnHost(), original.CheckVanished())
	must.Succeed(t, os.RemoveAll(moved.Data))
	if moved.CheckVanished() == nil {
		t.Error("the moved directory has vanished unnoticed")
	}
}
