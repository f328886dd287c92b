//go:build integration

package teardown

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/disk"
)

// A purge ("troupe down --purge") deletes the agent's data. Bind mounts simulate a data directory on its own disk,
// which must stay mounted, and a pod's hostPath volume, whose files must survive.
func TestAPurgeEmptiesAMountedDataDirectory(t *testing.T) {
	device, data, hostPath := t.TempDir(), t.TempDir(), t.TempDir()
	t.Cleanup(func() { _ = unmountUnder(data) }) // TempDir reports a remaining mount
	if err := errors.Join(
		unix.Mount(device, data, "", unix.MS_BIND, ""),
		os.WriteFile(filepath.Join(data, "seal.key"), nil, 0o600),
		os.WriteFile(filepath.Join(hostPath, "file"), nil, 0o600),
		os.Mkdir(filepath.Join(data, "lost+found"), 0o700),
		os.Mkdir(filepath.Join(data, "pods"), 0o700),
		unix.Mount(hostPath, filepath.Join(data, "pods"), "", unix.MS_BIND, ""),
	); err != nil {
		t.Fatal(err)
	}
	if err := (&Agent{Dirs: agentdirs.Dirs{Data: data}}).removeData(); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{device, data} {
		if left, err := os.ReadDir(dir); err != nil || len(left) != 1 || left[0].Name() != "lost+found" {
			t.Errorf("%s contains %v, %v; want only lost+found", dir, left, err)
		}
	}
	if !exists(filepath.Join(hostPath, "file")) {
		t.Error("the purge deleted a file through a mount")
	}
}

// The volumes directory, disk.Dir, is a mount that also holds a user's files. disk.json is a volume's metadata.
func TestAPurgeDeletesVolumesOnASeparateDisk(t *testing.T) {
	device, data := t.TempDir(), t.TempDir()
	t.Cleanup(func() { _ = unmountUnder(data) })
	volume, unrelated := filepath.Join(device, "pvc-1"), filepath.Join(device, "photos")
	if err := errors.Join(
		os.Mkdir(volume, 0o700), os.WriteFile(filepath.Join(volume, "disk.json"), []byte("{}"), 0o600), os.Mkdir(unrelated, 0o700),
		os.Mkdir(disk.Dir(data), 0o700), unix.Mount(device, disk.Dir(data), "", unix.MS_BIND, ""),
	); err != nil {
		t.Fatal(err)
	}
	for _, keep := range []bool{true, false} {
		err := (&Agent{Dirs: agentdirs.Dirs{Data: data}, KeepVolumes: keep}).removeData()
		if err != nil || exists(volume) != keep || !exists(unrelated) {
			t.Errorf("KeepVolumes %t: the volume exists: %t, the unrelated directory exists: %t, error: %v", keep, exists(volume), exists(unrelated), err)
		}
	}
}
