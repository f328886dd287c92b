//go:build integration

package disk

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

func TestAThinImageGetsItsSpaceWhileAPodUsesIt(t *testing.T) {
	const size = 64 << 20
	s := Open(treetest.Dir(t), "", slog.Default())
	s.checkEvery = time.Hour
	_, err := s.Make(Record{ID: "a", Size: size, Thin: true})
	must.Succeed(t, err, s.Use("a", user, noPreparation))
	t.Cleanup(func() { must.Succeed(t, s.Release(user.Pod), s.Remove(Record{ID: "a", Live: true})) })
	file := must.Get(os.Create(filepath.Join(s.Path("a"), "open")))(t)
	defer file.Close()

	must.Succeed(t, s.Reserve("a"), s.Reserve("a"))
	if r := must.Get(Records(s.dir))(t)[0]; r.Thin || s.GrowsIn("a") != "" {
		t.Errorf("the disk %+v is not reserved", r)
	}
	mounts := must.Get(mountinfo.GetMounts(mountinfo.SingleEntryFilter(s.lookup("a").path(rootDir))))(t)
	if options := mounts[0].VFSOptions; strings.Contains(options, ",discard") {
		t.Errorf("with the mount options %s, a deleted file would end the reservation", options)
	}

	filler := filepath.Join(s.dir, "filler")
	defer os.Remove(filler)
	if os.WriteFile(filler, make([]byte, 256<<20), 0o600) == nil {
		t.Fatal("the host is not full")
	}
	_, err = file.Write(make([]byte, size/2))
	must.Succeed(t, err, file.Sync())
}

func TestAThinImageStaysThinIfItsHostLacksSpace(t *testing.T) {
	s, i := usedThinImage(t)
	if err := s.Reserve("a"); !errors.Is(err, tree.ErrNoRoom) {
		t.Errorf("got %v, want ErrNoRoom", err)
	}
	if r := s.List()[0]; !r.Thin || i.allocated() > 32<<20 {
		t.Errorf("the disk %+v takes %d MiB, want it unchanged", r, i.allocated()>>20)
	}
}
