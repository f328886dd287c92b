package teardown

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/disk"
)

// Besides the volumes, their directory holds _staging, for the agent's temporary files, and on a separate disk also
// lost+found.
func TestStagingDirectoryIsNotAVolume(t *testing.T) {
	a := &Agent{Dirs: agentdirs.Dirs{Data: t.TempDir()}}
	dir := disk.Dir(a.Dirs.Data)
	for _, name := range []string{"_staging/images", "lost+found", "pvc-1"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if got := a.Volumes(); !slices.Equal(got, []Volume{{Claim: "pvc-1"}}) {
		t.Errorf("volumes: %v, want only pvc-1", got)
	}
	for range 2 { // with and without the directory
		if err := a.removeVolumes(); err != nil || exists(filepath.Join(dir, "_staging")) {
			t.Errorf("the staging directory is not removed: %v", err)
		}
	}
}
