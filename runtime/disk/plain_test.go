package disk

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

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
