package disk

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/api/persistent"
)

const minSize = persistent.MinDiskSize

// A plain disk is a volume's directory with neither a quota nor an image, as in a user namespace. Its size is not
// enforced. Use and Release attach and detach a pod, and Trim returns unused space to the host. A Thin disk reserves no
// space. The second argument of Open is the pods' parent cgroup.
func TestPlainDiskLifecycle(t *testing.T) {
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	s := Open(dir, "unused", log)
	s.plain = true
	_, err := s.Make(Record{ID: "a", Size: minSize, Thin: true})
	pod, file := User{Pod: "p", Namespace: "default", Claim: "data"}, filepath.Join(s.Path("a"), "file")
	data := make([]byte, 1<<20)
	rand.Read(data)
	check(err, s.Use("a", pod, func() error { return nil }), os.WriteFile(file, data, 0o600), s.Release(pod.Pod), s.Trim("a"))

	s = Open(dir, "unused", log) // the record, not the host, determines the kind of an existing disk
	s.disks["a"].usage.measure(s.Path("a"))
	r, err := s.Grow("a", 2*minSize)
	if check(err); !r.Plain || r.Size != 2*minSize || r.Used>>20 != 1 {
		t.Errorf("got %+v, want a plain disk of twice the size with 1 MiB used", r)
	}
	check(s.Remove(r))
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

// Use cancels the disk's job and waits for it to finish. The fake job removes the disk during that wait. A job is
// background work on a disk, such as a backup.
func TestUseFailsIfTheDiskIsRemovedWhileItInterruptsAJob(t *testing.T) {
	s := Open(t.TempDir(), "unused", slog.New(slog.DiscardHandler))
	s.plain = true
	r, err := s.Make(Record{ID: "a", Size: minSize, Thin: true})
	if err != nil {
		t.Fatal(err)
	}
	d, done := s.disks["a"], make(chan struct{})
	d.job = &job{done: done, cancel: func(error) {
		d.job = nil
		go func() {
			defer close(done)
			if err := s.Remove(r); err != nil {
				t.Error(err)
			}
		}()
	}}
	if err := s.Use("a", User{Pod: "p", Claim: "data"}, func() error { return nil }); !errors.Is(err, ErrNotFound) {
		t.Errorf("got %v, want %v", err, ErrNotFound)
	}
}
