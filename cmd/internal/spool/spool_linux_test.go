package spool

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/envtest"
	"github.com/troupe-sh/troupe/internal/must"
)

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }

func TestOnlyASmallerTmpfsIsAvoided(t *testing.T) {
	disk := unix.Statfs_t{Type: unix.EXT4_SUPER_MAGIC, Bsize: 4096, Bavail: 100}
	for name, c := range map[string]struct {
		tmp  unix.Statfs_t
		want bool
	}{
		"a smaller tmpfs": {unix.Statfs_t{Type: unix.TMPFS_MAGIC, Bsize: 1024, Bavail: 200}, true},
		"a larger tmpfs":  {unix.Statfs_t{Type: unix.TMPFS_MAGIC, Bsize: 4096, Bavail: 200}, false},
		"a smaller disk":  {unix.Statfs_t{Type: unix.EXT4_SUPER_MAGIC, Bsize: 4096, Bavail: 1}, false},
	} {
		if got := isLargerThanTmpfs(disk, c.tmp); got != c.want {
			t.Errorf("%s: avoided: %t, want %t", name, got, c.want)
		}
	}
}

func TestAFileIsInTMPDIRAndHasNoName(t *testing.T) {
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	f := must.Get(Create("test"))(t)
	defer f.Close()
	must.Get(io.WriteString(f, "content"))(t)
	content := must.Get(io.ReadAll(io.NewSectionReader(f, 0, 100)))(t)
	if entries := must.Get(os.ReadDir(tmp))(t); f.Dir != tmp || len(entries) > 0 || string(content) != "content" {
		t.Errorf("read %q from a file in %s; TMPDIR %s contains %v", content, f.Dir, tmp, entries)
	}
}

func TestErrorsNameTMPDIR(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	closed := must.Get(Create("test"))(t)
	must.Succeed(t, closed.Close())
	_, writeErr := io.WriteString(closed, "content")
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	_, createErr := Create("test")
	for _, err := range []error{writeErr, createErr} {
		if _, ok := errors.AsType[*Error](err); !ok || !strings.Contains(err.Error(), "set TMPDIR") {
			t.Errorf("got %v, want an Error with advice", err)
		}
	}
}
