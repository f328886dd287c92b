package disk

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/containerfiles"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// stoppedContainer has a writable layer with only mount points, and the VOLUMEs /config and /lib/db below dir. Each
// VOLUME has a file of the image, and counts as unchanged.
func stoppedContainer(t *testing.T, dir string) container.Lasting {
	c := container.Lasting{
		Container:   container.Container{ID: "uid.app.0", Name: "app", Pod: container.Pod{Namespace: "shop", Name: "app-1", UID: "uid"}},
		MountPoints: []string{"/etc/hosts", "/config", "/lib/db"},
	}
	for _, at := range []string{"/", "/config", "/lib/db"} {
		c.Dirs = append(c.Dirs, container.WritableDir{HostPath: must.Get(os.MkdirTemp(dir, ""))(t), ContainerPath: at})
	}
	writeFileIn(t, c.Dirs[0], "etc/hosts", "")
	for i := 1; i < len(c.Dirs); i++ {
		writeFileIn(t, c.Dirs[i], "default", "of the image")
		c.Dirs[i].Filled = time.Now().Add(time.Hour)
	}
	return c
}

func writeFileIn(t *testing.T, dir container.WritableDir, name, content string) {
	file := filepath.Join(dir.HostPath, name)
	must.Succeed(t, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644))
}

func expectKeptFiles(t *testing.T, s *Store, want ...string) {
	t.Helper()
	records := must.Get(s.UnregisteredFiles())(t)
	if len(records) != 1 || records[0].ClaimName() != "app-1.app" {
		t.Fatalf("got the records %+v, want one for app-1.app", records)
	}
	var got []string
	must.Succeed(t, fs.WalkDir(os.DirFS(records[0].Path), ".", func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			got = append(got, path)
		}
		return err
	}))
	if !slices.Equal(got, want) {
		t.Errorf("kept %v, want %v", got, want)
	}
}

func TestAnUnchangedContainerLeavesNoDisk(t *testing.T) {
	s := Open(t.TempDir(), "", slog.Default())
	if kept, err := s.KeepFiles(t.Context(), stoppedContainer(t, t.TempDir())); kept || err != nil || len(must.Get(os.ReadDir(s.dir))(t)) > 0 {
		t.Errorf("kept is %t with the error %v, want nothing in %s", kept, err, s.dir)
	}
}

// The container's link /lib must not lead the VOLUME out of the disk. /dev/shm is another file system, so its files are copied.
func TestChangedFilesAreKeptAtTheirPaths(t *testing.T) {
	elsewhere := must.Get(os.MkdirTemp("/dev/shm", "troupe-test-"))(t)
	t.Cleanup(func() { must.Succeed(t, os.RemoveAll(elsewhere)) })
	for _, from := range []string{t.TempDir(), elsewhere} {
		s, c, outside := Open(t.TempDir(), "", slog.Default()), stoppedContainer(t, from), t.TempDir()
		writeFileIn(t, c.Dirs[0], "www/upload", "")
		must.Succeed(t, os.Symlink("../../../../../../../.."+outside, filepath.Join(c.Dirs[0].HostPath, "lib")))
		c.Dirs[2].Filled = time.Now().Add(-time.Hour)
		var calls sync.WaitGroup
		for range 4 {
			calls.Go(func() {
				if kept, err := s.KeepFiles(t.Context(), c); !kept || err != nil {
					t.Errorf("from %s: kept is %t: %v", from, kept, err)
				}
			})
		}
		calls.Wait()
		s = Open(s.dir, "", slog.Default())
		expectKeptFiles(t, s, "etc/hosts", "lib", outside[1:]+"/db/default", "www/upload")

		must.Succeed(t, s.Trim(s.List()[0].ID))
		if records := must.Get(s.UnregisteredFiles())(t); len(records) > 0 {
			t.Errorf("a trimmed disk is still reported: %+v", records)
		}
	}
}

// The agent crashed after it had moved the only changed directory.
func TestAnInterruptedMoveOfChangedFilesIsCompleted(t *testing.T) {
	s, c := Open(t.TempDir(), "", slog.Default()), stoppedContainer(t, t.TempDir())
	c.Dirs = c.Dirs[:1]
	writeFileIn(t, c.Dirs[0], "upload", "data")
	staging := filepath.Join(s.dir, containerfiles.DiskID(c.ID, c.CreatedAt), transitDir, "staging")
	must.Succeed(t, os.MkdirAll(staging, 0o700), os.Rename(c.Dirs[0].HostPath, filepath.Join(staging, "0")))
	must.Get(s.KeepFiles(t.Context(), c))(t)
	expectKeptFiles(t, s, "etc/hosts", "upload")
}

// The container has renamed /lib, which has the mount point of a VOLUME, and has created a file in its place.
func TestAVolumeIsKeptAlthoughItsPathIsTaken(t *testing.T) {
	s, c := Open(t.TempDir(), "", slog.Default()), stoppedContainer(t, t.TempDir())
	writeFileIn(t, c.Dirs[0], "lib", "in the way")
	c.Dirs[2].Filled = time.Now().Add(-time.Hour)
	must.Get(s.KeepFiles(t.Context(), c))(t)
	kept := os.DirFS(must.Get(s.UnregisteredFiles())(t)[0].Path)
	for _, pattern := range []string{"lib", "volume-*/default"} {
		if found := must.Get(fs.Glob(kept, pattern))(t); len(found) != 1 {
			t.Errorf("%s matches %v, want one file", pattern, found)
		}
	}
}

// /dev/shm is another file system, so a copy would fill the file's holes.
func TestASparseFileDoesNotFillTheDiskForVolumes(t *testing.T) {
	elsewhere := must.Get(os.MkdirTemp("/dev/shm", "troupe-test-"))(t)
	t.Cleanup(func() { must.Succeed(t, os.RemoveAll(elsewhere)) })
	s, c := Open(t.TempDir(), "", slog.Default()), stoppedContainer(t, elsewhere)
	writeFileIn(t, c.Dirs[0], "sparse", "") // without data, so that a failing test fills no disk
	must.Succeed(t, os.Truncate(filepath.Join(c.Dirs[0].HostPath, "sparse"), 1<<60))
	if kept, err := s.KeepFiles(t.Context(), c); kept || !errors.Is(err, tree.ErrNoRoom) || len(must.Get(os.ReadDir(s.dir))(t)) > 0 {
		t.Errorf("kept is %t with the error %v, want a lack of space and nothing in %s", kept, err, s.dir)
	}
}
