//go:build integration && long

package disk

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/hostfs"
	"github.com/troupe-sh/troupe/internal/hostfs/hostfstest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// onFileSystems runs f with an empty store on each type of file system. Its disk has 1 GiB, of which about 120 MiB must
// stay free. f must call checkImages itself.
func onFileSystems(t *testing.T, types []string, f func(*testing.T, *Store, hostfstest.Disk)) {
	for _, fsType := range types {
		t.Run(fsType, func(t *testing.T) {
			host := hostfstest.New(t, fsType, "1G")
			s := Open(host.Dir, "", slog.New(slog.NewTextHandler(t.Output(), nil)))
			s.checkEvery = time.Hour
			t.Cleanup(func() { must.Succeed(t, s.Release(user.Pod)) })
			f(t, s, host)
		})
	}
}

func makeDisk(s *Store, r Record) error {
	_, err := s.Make(r)
	return err
}

func TestReservationsTakeAndReturnTheirSpaceImmediately(t *testing.T) {
	onFileSystems(t, hostfstest.Reserving, func(t *testing.T, s *Store, host hostfstest.Disk) {
		expectFree := func(after string, wantMiB int64) {
			t.Helper()
			free, _, err := s.freeSpace()
			if got := free >> 20; err != nil || got < wantMiB-20 || got > wantMiB+20 {
				t.Errorf("after %s, %d MiB are free, want about %d: %v", after, got, wantMiB, err)
			}
		}
		host.Leave(t, 600<<20)
		must.Succeed(t, makeDisk(s, Record{ID: "a", Size: 384 << 20}))
		expectFree("the creation", 216)
		if err := makeDisk(s, Record{ID: "b", Size: 128 << 20}); !errors.Is(err, tree.ErrNoRoom) {
			t.Errorf("a disk that would cause disk pressure: got %v, want ErrNoRoom", err)
		}
		_, err := s.Grow("a", 416<<20)
		must.Succeed(t, err, s.Use("a", user, noPreparation), fill(s, 64))
		expectFree("the expansion", 184)
		must.Succeed(t, s.Release(user.Pod), s.Trim("a"))
		expectFree("the trim", 510)
		must.Succeed(t, s.Use("a", user, noPreparation))
		expectFree("the next use", 184)
		if s.GrowsIn("a") != "" {
			t.Error("the space is not reserved again")
		}
	})
}

func TestStagedDataLeavesTheSpareSpace(t *testing.T) {
	onFileSystems(t, hostfstest.Reserving, func(t *testing.T, _ *Store, host hostfstest.Disk) {
		host.Leave(t, 128<<20)
		scratch := tree.Scratch{Dir: host.Dir, Spare: 100 << 20}
		f, err := scratch.Temp()
		must.Succeed(t, err)
		defer f.Close()
		if n, err := io.CopyN(tree.Spool{File: f, In: scratch}, rand.Reader, 64<<20); !errors.Is(err, tree.ErrNoRoom) {
			t.Errorf("got %v after %d MiB, want ErrNoRoom", err, n>>20)
		}
	})
}

// Another file system would reject or misread the attributes that only Btrfs or XFS has.
func TestOnlyPortableAttributesAreCopied(t *testing.T) {
	// The version, and entries for the owner, user 1, the group, the mask and others.
	const noID = "\xff\xff\xff\xff"
	const acl = "\x02\x00\x00\x00" + "\x01\x00\x07\x00" + noID + "\x02\x00\x07\x00\x01\x00\x00\x00" +
		"\x04\x00\x07\x00" + noID + "\x10\x00\x07\x00" + noID + "\x20\x00\x07\x00" + noID
	want := map[string]string{"system.posix_acl_access": acl, "system.posix_acl_default": acl}
	onFileSystems(t, hostfstest.Reserving, func(t *testing.T, s *Store, host hostfstest.Disk) {
		_ = unix.Setxattr(host.Dir, "btrfs.compression", []byte("zstd"), 0) // new files inherit it; fails except on Btrfs
		must.Succeed(t, makeDisk(s, Record{ID: "a", Size: 1 << 30, Thin: true, Plain: true}))
		for name, value := range want {
			must.Succeed(t, unix.Setxattr(s.Path("a"), name, []byte(value), 0))
		}
		files, err := tree.Open(s.Path("a"))
		must.Succeed(t, err)
		defer files.Close()
		var got map[string]string
		must.Succeed(t, files.Walk(t.Context(), s.Scratch("a"), func(root tree.Entry) error {
			got = root.Attrs
			return nil
		}))
		if !maps.Equal(got, want) {
			t.Errorf("got %q, want only the two ACLs", got)
		}
	})
}

func TestDeletingFilesFreesAFullHost(t *testing.T) {
	onFileSystems(t, hostfstest.Reserving, func(t *testing.T, s *Store, host hostfstest.Disk) {
		host.Leave(t, 200<<20)
		must.Succeed(t, makeDisk(s, Record{ID: "a", Size: 100 << 30, Thin: true}), s.Use("a", user, noPreparation))
		holdLikeAContainer(t, s)
		writeUntilReadOnly(t, s)
		must.Succeed(t, s.Modify(t.Context(), "a", func(_ context.Context, dir string) error {
			return os.RemoveAll(filepath.Join(dir, "files"))
		}))
		if s.hostIsFull() {
			t.Error("the host is still full")
		}
		must.Succeed(t, s.AwaitRemount(user), fill(s, 64))
	})
}

// ext3 cannot reserve space. On the others, a copy or a snapshot shares the image's blocks, so that overwriting them needs space.
func TestAnImageWhoseReservationFailsKeepsItsSyncedWrites(t *testing.T) {
	onFileSystems(t, []string{"ext3", "xfs", "btrfs"}, func(t *testing.T, s *Store, host hostfstest.Disk) {
		must.Succeed(t, makeDisk(s, Record{ID: "a", Size: 64 << 20}), s.Use("a", user, noPreparation))
		holdLikeAContainer(t, s)
		i := s.lookup("a").backend().(image)
		table, filler := filepath.Join(s.Path("a"), "table"), filepath.Join(s.dir, "filler")
		reserved := s.GrowsIn("a") == ""
		if reserved { // XFS shares only blocks that have been written
			must.Succeed(t, fill(s, 48), fill(s, 0), syncFileSystem(i.root))
			share := exec.Command("cp", "--reflink=always", i.file, filepath.Join(s.dir, "copy"))
			if hostfs.IsBtrfs(s.dir) {
				share = exec.Command("btrfs", "subvolume", "snapshot", s.dir, filepath.Join(s.dir, "snapshot"))
			}
			must.Succeed(t, share.Run())
			host.Leave(t, 128<<20)
		}
		content := bytes.Repeat(syncedContent, 32)
		must.Succeed(t, overwriteUncached(table, content[:1<<20]), syncFileSystem(i.root))
		must.Succeed(t, exec.Command("sh", "-c", `! dd if=/dev/urandom of="$0" bs=1M count=1024`, filler).Run())
		if overwriteUncached(table, content) == nil {
			t.Fatal("a synced write succeeded on a full host")
		}
		s.checkImages()
		must.Succeed(t, os.Truncate(filler, 0))
		_ = syncFileSystem(s.dir) // can report the failed writes

		if overwriteUncached(table, content) != nil {
			s.checkImages()
			must.Succeed(t, overwriteUncached(table, content))
		}
		if got, err := os.ReadFile(table); !bytes.Equal(got, content) {
			t.Errorf("%d synced bytes read as zeros: %v", bytes.Count(got, []byte{0}), err)
		}
	})
}

func TestOnlyAReservationOnExt4IsTrusted(t *testing.T) {
	onFileSystems(t, hostfstest.Reserving, func(t *testing.T, s *Store, host hostfstest.Disk) {
		must.Succeed(t, makeDisk(s, Record{ID: "a", Size: 64 << 20}), s.Use("a", user, noPreparation))
		i := s.lookup("a").backend().(image)
		expectSafeOptions := func(when string, want bool) {
			options := string(must.Get(exec.Command("findmnt", "--output=OPTIONS", i.root).Output())(t))
			if safe := strings.Contains(options, "data_err=abort") && strings.Contains(options, "nodioread_nolock"); safe != want {
				t.Errorf("%s, the mount has the wrong %s", when, options)
			}
		}
		expectSafeOptions("at first", !hostfs.IsExt4(s.dir))
		must.Succeed(t, unix.Mount("", i.root, "", unix.MS_REMOUNT, "dioread_nolock,data_err=ignore")) // as an earlier release mounts it
		s.checkImages()
		expectSafeOptions("after an upgrade", !hostfs.IsExt4(s.dir))
		must.Succeed(t, i.trim())
		host.Leave(t, 80<<20)
		s.checkImages()
		expectSafeOptions("after fstrim on a crowded disk", true)
	})
}
