package deletedlogs_test

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/runtime/deletedlogs"
)

func config(t *testing.T) deletedlogs.Config {
	dir := t.TempDir()
	return deletedlogs.Config{Dir: filepath.Join(dir, "deleted"), LiveDir: filepath.Join(dir, "pods"), MaxAge: time.Hour, MaxBytes: 1 << 20, Log: slog.New(slog.DiscardHandler)}
}

// deletePod writes log files of the given size for the pod with a UID, and removes the pod as its node does.
func deletePod(t *testing.T, a *deletedlogs.Archive, c deletedlogs.Config, uid string, size int, files ...string) {
	t.Helper()
	dir := filepath.Join(c.LiveDir, "default_web_"+uid, "app")
	err := os.MkdirAll(dir, 0o700)
	for _, file := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, file), make([]byte, size), 0o600))
	}
	if err := errors.Join(err, a.Keep(uid), os.RemoveAll(filepath.Dir(dir))); err != nil {
		t.Fatal(err)
	}
}

func container(uid string) deletedlogs.Container {
	return deletedlogs.Container{Namespace: "default", Pod: "web", UID: uid, Name: "app"}
}

// expectKept checks which pods still have logs. want has one letter for each pod's UID.
func expectKept(t *testing.T, a *deletedlogs.Archive, when, want string) {
	t.Helper()
	got := ""
	for _, uid := range []string{"a", "b", "c", "d"} {
		if _, err := a.Find(container(uid), false); err == nil {
			got += uid
		}
	}
	if got != want {
		t.Errorf("%s: kept %q, want %q", when, got, want)
	}
}

// The archive keeps deleted pods' logs for an hour and up to 1 MiB, and drops the oldest first.
func TestLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := config(t)
		a := deletedlogs.Open(c)
		for _, uid := range []string{"a", "b", "c"} {
			deletePod(t, a, c, uid, 400<<10, "0.log")
			time.Sleep(20 * time.Minute)
		}
		expectKept(t, a, "over the size limit", "bc")
		deletePod(t, a, c, "d", 2<<20, "0.log")
		expectKept(t, a, "after a pod that is larger than the limit", "bc")
		a.Close()

		a = deletedlogs.Open(c)
		defer a.Close()
		// b will then be 65 minutes old, and c 45.
		time.Sleep(25 * time.Minute)
		expectKept(t, a, "after a restart and the age limit", "c")
	})
}

func TestNothingIsKept(t *testing.T) {
	for name, edit := range map[string]func(*deletedlogs.Config){
		"turned off": func(c *deletedlogs.Config) { c.MaxAge = 0 },
		"disk full":  func(c *deletedlogs.Config) { c.MinFree = func(size uint64) uint64 { return size + 1 } },
	} {
		c := config(t)
		edit(&c)
		a := deletedlogs.Open(c)
		deletePod(t, a, c, "a", 1, "0.log")
		expectKept(t, a, name, "")
		a.Close()
	}
}

// A log is named after the container's attempt, which must be compared as a number, and a rotated file has a time as
// its suffix. Find's second argument selects the previous attempt, as in "kubectl logs --previous".
func TestFind(t *testing.T) {
	c := config(t)
	a := deletedlogs.Open(c)
	defer a.Close()
	deletePod(t, a, c, "a", 1, "9.log", "10.log", "10.log.20260101-000000")
	for previous, want := range map[bool]string{false: "10.log", true: "9.log"} {
		if got, err := a.Find(container("a"), previous); err != nil || filepath.Base(got) != want {
			t.Errorf("previous=%t: %q, %v; want %s", previous, got, err, want)
		}
	}
	if got, err := a.Find(container("b/../default_web_a"), false); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a UID with a path found %q, %v", got, err)
	}
}

// Logs age only while the archive is open, so a wrong clock at boot cannot expire them.
func TestABootWithTheClockAheadDeletesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := config(t)
		a := deletedlogs.Open(c)
		deletePod(t, a, c, "a", 1, "0.log")
		for range 2 {
			time.Sleep(25 * time.Minute)
			a.Close()
			time.Sleep(400 * 24 * time.Hour)
			a = deletedlogs.Open(c)
			expectKept(t, a, "after the boot", "a")
		}
		defer a.Close()
		time.Sleep(15 * time.Minute)
		expectKept(t, a, "after running for the age limit", "")
	})
}
