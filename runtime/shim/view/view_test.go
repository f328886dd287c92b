//go:build integration

package view_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/runtime/shim/view"
)

// A view is a mount namespace with only selected host paths, in which runc starts faster. view.In clones it from a
// blank (empty) namespace, which link refers to, and runs a function there.

func TestMain(m *testing.M) { os.Exit(suite.Isolate(m)) }

// setUp returns a directory with shared mount propagation, and a blank namespace with its link.
func setUp(t *testing.T) (dir, link string, blank *os.File) {
	t.Helper()
	dir = t.TempDir()
	must.Succeed(t, unix.Mount("machine", dir, "tmpfs", 0, ""))
	t.Cleanup(func() { must.Succeed(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	must.Succeed(t, unix.Mount("", dir, "", unix.MS_SHARED, ""))
	link = filepath.Join(dir, "blank")
	blank, err := view.Blank(link)
	must.Succeed(t, err)
	t.Cleanup(func() { blank.Close() })
	return dir, link, blank
}

func mounts() string {
	text, _ := os.ReadFile("/proc/thread-self/mountinfo") // a failure shows as missing mounts
	return string(text)
}

func TestAViewIsIsolatedFromTheHost(t *testing.T) {
	dir, link, _ := setUp(t)
	for _, name := range []string{"own", "own/below", "own-not", "another"} {
		must.Succeed(t, os.Mkdir(dir+"/"+name, 0o755))
		must.Succeed(t, unix.Mount("of-"+name+".", dir+"/"+name, "tmpfs", 0, ""))
	}
	must.Succeed(t, os.WriteFile(dir+"/another/file", []byte("text"), 0o600), os.WriteFile(dir+"/another/secret", nil, 0o600))
	var seen string
	var text []byte
	var readErr, secretErr, mountErr error
	must.Succeed(t, view.In(t.Context(), link, []string{dir + "/own/below", dir + "/own", dir + "/another/file"}, func() {
		seen = mounts()
		text, readErr = os.ReadFile(dir + "/another/file")
		_, secretErr = os.Stat(dir + "/another/secret")
		mountErr = errors.Join(unix.Unmount(dir+"/own/below", 0), unix.Mount("in-the-view", dir+"/own", "tmpfs", 0, ""))
	}))
	must.Succeed(t, readErr, mountErr)
	if string(text) != "text" || secretErr == nil || strings.Count(seen, "of-own/below.") != 1 || strings.Contains(seen, "of-own-not.") {
		t.Errorf("read %q, stat of the unlisted file: %v; want only the listed paths, got the mounts:\n%s", text, secretErr, seen)
	}
	if now := mounts(); !strings.Contains(now, "of-own/below.") || strings.Contains(now, "in-the-view") {
		t.Errorf("the view changed the host's mounts:\n%s", now)
	}
}

func TestInRejectsInvalidPathsAndNamespaces(t *testing.T) {
	dir, link, blank := setUp(t)
	must.Succeed(t, os.Mkdir(dir+"/real", 0o755), os.Symlink("real", dir+"/link"), unix.Mkfifo(dir+"/fifo", 0o600))
	refused := func(link, path string) {
		t.Helper()
		if err := view.In(t.Context(), link, []string{path}, func() { t.Errorf("a view of %s was created from %s", path, link) }); err == nil {
			t.Errorf("a view of %s from %s: want an error", path, link)
		}
	}
	for _, path := range []string{"/", ".", dir + "/link", dir + "/none"} {
		refused(link, path)
	}
	refused(dir+"/fifo", dir)
	refused("/proc/self/ns/net", dir)
	must.Succeed(t, blank.Close())
	refused(link, dir)
}

// Only an ELF binary in a system directory can run in a view. ldd is a script, which might call programs elsewhere.
func TestRunsAcceptsOnlySystemBinaries(t *testing.T) {
	self, err := os.Executable()
	must.Succeed(t, err)
	for program, want := range map[string]bool{"/bin/sh": true, "/usr/bin/ldd": false, self: false, "/usr/bin/no-such": false} {
		if view.Runs(program) != want {
			t.Errorf("Runs(%s): want %t", program, want)
		}
	}
}
