//go:build integration

package disk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// usedThinImage returns a store on 256 MiB, in which a pod uses the thin 100 GiB image "a". The test runs the checks.
func usedThinImage(t *testing.T) (*Store, image) {
	s := Open(treetest.Dir(t), "", slog.Default())
	s.checkEvery = time.Hour
	_, err := s.Make(Record{ID: "a", Size: 100 << 30, Thin: true})
	must.Succeed(t, err, s.Use("a", user, noPreparation))
	t.Cleanup(func() { must.Succeed(t, s.Release(user.Pod), s.Remove(Record{ID: "a", Live: true})) })
	return s, s.lookup("a").backend().(image)
}

// holdLikeAContainer keeps the file system of "a" in use until the store detaches the pod.
func holdLikeAContainer(t *testing.T, s *Store) {
	f, err := os.Open(s.Path("a"))
	must.Succeed(t, err)
	t.Cleanup(func() { f.Close() })
	s.Maintain(func(context.Context, User) error {
		f.Close()
		return nil
	})
}

var syncedContent = bytes.Repeat([]byte("x"), 1_000_000)

// writeUntilReadOnly fills the host through "a", and returns the files whose sync succeeded.
func writeUntilReadOnly(t *testing.T, s *Store) (synced []string) {
	for n := range 1000 {
		file := filepath.Join(s.Path("a"), "files", fmt.Sprint(n), "file")
		if errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), atomicfile.WriteSync(file, syncedContent, 0o600)) == nil {
			synced = append(synced, file)
			continue
		}
		_ = syncFileSystem(s.Path("a")) // fails to write the metadata
		if _, failed := s.lookup("a").failedImage(); failed {
			return synced
		}
	}
	t.Fatal("the image did not become read-only")
	return nil
}

func TestOnlyAThinDiskCanBeUnlimited(t *testing.T) {
	s := newStore(t)
	for _, thin := range []bool{false, true} {
		r, err := s.Make(Record{ID: fmt.Sprint(thin), Size: 16 << 20, Thin: thin, Plain: true})
		if must.Succeed(t, err); r.Plain != thin {
			t.Errorf("got %+v, want a plain directory exactly if it is thin", r)
		}
	}
}

func TestThinImageMountedWithoutDiscardReturnsSpace(t *testing.T) {
	s, i := usedThinImage(t)
	must.Succeed(t, unix.Mount("", i.root, "", unix.MS_REMOUNT, "nodiscard,dioread_nolock,data_err=ignore"), fill(s, 100))
	must.Succeed(t, os.Remove(filepath.Join(s.Path("a"), "file")), syncFileSystem(i.root))
	s.checkImages()
	if taken := i.allocated() >> 20; taken > 32 {
		t.Errorf("the empty image takes %d MiB with its journal, want at most 32", taken)
	}
	mounts, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(i.root))
	must.Succeed(t, err)
	for _, option := range []string{"discard", "nodioread_nolock", "data_err=abort"} {
		if !strings.Contains(mounts[0].VFSOptions, ","+option) {
			t.Errorf("the mount options are %s, want %s", mounts[0].VFSOptions, option)
		}
	}
}

func TestThinImageRecoversWithItsSyncedWrites(t *testing.T) {
	s, _ := usedThinImage(t)
	holdLikeAContainer(t, s)
	filler := filepath.Join(s.dir, "filler")
	must.Succeed(t, atomicfile.WriteSync(filler, make([]byte, 128<<20), 0o600))
	synced := writeUntilReadOnly(t, s)
	s.checkImages()
	if !s.lookup("a").remount.notBefore.IsZero() {
		t.Error("the containers were restarted while the host was still full")
	}
	must.Succeed(t, os.Remove(filler))
	_ = syncFileSystem(s.dir) // can report the failed writes
	s.checkImages()
	must.Succeed(t, s.AwaitRemount(user), fill(s, 1))
	for _, file := range synced {
		if got, err := os.ReadFile(file); !bytes.Equal(got, syncedContent) {
			t.Errorf("%s lost its synced content: %v", file, err)
		}
	}
}

// A database that recovers from a failed sync writes the same blocks again.
func TestThinImageKeepsARepeatedWriteThatFirstFailed(t *testing.T) {
	s, _ := usedThinImage(t)
	holdLikeAContainer(t, s)
	table, filler := filepath.Join(s.Path("a"), "table"), filepath.Join(s.dir, "filler")
	content := bytes.Repeat(syncedContent, 8)
	must.Succeed(t, overwriteUncached(table, content[:1<<20]), syncFileSystem(s.Path("a")))
	if err := overwriteUncached(filler, make([]byte, 256<<20)); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("filling the host: got %v, want ENOSPC", err)
	}
	if overwriteUncached(table, content) == nil {
		t.Fatal("a synced write succeeded on a full host")
	}
	must.Succeed(t, os.Remove(filler))
	_ = syncFileSystem(s.dir) // can report the failed writes

	if overwriteUncached(table, content) != nil { // it depends on the kernel whether the image is read-only
		s.checkImages()
		must.Succeed(t, overwriteUncached(table, content))
	}
	if got, err := os.ReadFile(table); !bytes.Equal(got, content) {
		t.Errorf("%d synced bytes read as zeros: %v", bytes.Count(got, []byte{0}), err)
	}
}

// overwriteUncached writes a file in place. If its sync succeeds, it removes the file from the page cache.
func overwriteUncached(file string, content []byte) error {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.Write(content)
	if err = errors.Join(err, f.Sync()); err != nil {
		return err
	}
	return unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
}

func TestFilesCanBeDeletedFromAnImageThatFilledItsHost(t *testing.T) {
	s, _ := usedThinImage(t)
	holdLikeAContainer(t, s)
	writeUntilReadOnly(t, s)
	must.Succeed(t, s.Modify(t.Context(), "a", func(_ context.Context, dir string) error {
		if s.AwaitRemount(user) == nil {
			t.Error("a container can start and take the spare space")
		}
		return os.RemoveAll(filepath.Join(dir, "files"))
	}))
	must.Succeed(t, s.AwaitRemount(user), fill(s, 64))
}

func TestAnImageThatFailsJustAfterASecondFullDiskIsRemounted(t *testing.T) {
	s, i := usedThinImage(t)
	holdLikeAContainer(t, s)
	filler := filepath.Join(s.dir, "filler")
	for range 2 {
		must.Succeed(t, overwriteUncached(filler, make([]byte, 150<<20)))
		if s.checkImages(); !s.hostIsFull() {
			t.Fatal("the host is not full")
		}
		must.Succeed(t, os.Remove(filler), syncFileSystem(s.dir))
		must.Succeed(t, unix.Mount("", i.root, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
		s.checkImages()
		must.Succeed(t, fill(s, 1))
	}
}

func TestContainersAreNotKilledNeedlesslyOrRepeatedly(t *testing.T) {
	s, i := usedThinImage(t)
	kills := 0
	s.Maintain(func(context.Context, User) error {
		kills++
		return nil
	})
	s.checkImages()
	if must.Succeed(t, s.Modify(t.Context(), "a", func(context.Context, string) error { return nil })); kills > 0 {
		t.Fatal("the containers of a healthy image were killed")
	}
	must.Succeed(t, unix.Mount("", i.root, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	s.checkImages()
	must.Succeed(t, fill(s, 1), unix.Mount("", i.root, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	kills = 0
	if s.checkImages(); kills > 0 {
		t.Error("the containers were killed again, although the host was not full")
	}
}
