package teardown

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// Several agents can share a host. "troupe down" must refuse a data directory whose saved settings name
// another run directory. CameUp means that the agent has saved its settings.
func TestOneAgentIsNotStoppedWithTheSettingsOfAnother(t *testing.T) {
	d := agentdirs.Dirs{Data: filepath.Join(t.TempDir(), "data"), Run: filepath.Join(t.TempDir(), "run")}
	if err := (&Agent{Dirs: d}).checkDirsMatch(); err != nil {
		t.Errorf("no agent at all: %v", err)
	}
	if err := (&Agent{Dirs: d, Settings: agentdirs.Settings{RunDir: d.Run}, CameUp: true}).checkDirsMatch(); err != nil {
		t.Errorf("its own settings: %v", err)
	}
	for _, run := range []string{"", "/run/another"} {
		if (&Agent{Dirs: d, Settings: agentdirs.Settings{RunDir: run}, CameUp: true}).checkDirsMatch() == nil {
			t.Errorf("settings with the run directory %q: no error", run)
		}
	}
}

// A purge ("troupe down --purge") deletes the data directory. This volume has data, but lacks its metadata file,
// disk.json. KeepVolumes must still protect it.
func TestAPurgeKeepsAVolumeWithoutARecord(t *testing.T) {
	a := &Agent{Dirs: agentdirs.Dirs{Data: t.TempDir()}, KeepVolumes: true}
	data := filepath.Join(a.Dirs.Data, "volumes", "pvc-1", "root", "data")
	if err := os.MkdirAll(data, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := a.removeData(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(data); err != nil || len(a.Volumes()) != 1 {
		t.Errorf("after the purge: %v, volumes %v", err, a.Volumes())
	}
}

// An agent records its network namespace as "BOOT-ID net:[INODE]". Only another inode of the same boot shows that this
// is not the agent's namespace.
func TestAnotherAgentsNetworkIsLeftAlone(t *testing.T) {
	here, err := agentdirs.Network()
	if err != nil {
		t.Fatal(err)
	}
	for network, want := range map[string]bool{
		here: true, "": true, "another-boot net:[1]": true, here[:len(here)-1] + strconv.Itoa(os.Getpid()) + "]": false,
	} {
		if got, err := inNetworkOf(agentdirs.Settings{Network: network}); err != nil || got != want {
			t.Errorf("network %q: %v, %v; want %v", network, got, err, want)
		}
	}
}
