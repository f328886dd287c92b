package logfile

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// The limit is 20 bytes. A rotation must also redirect standard error and standard output, so that a panic is written
// to the current file. Only the initial size and writes through log count: 18 + 2 + 2 bytes cause the first rotation,
// and 2 + 17 + 2 the second.
func TestALargeLogIsRotated(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trouped.log")
	open := func() *os.File {
		t.Helper()
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	expectFiles := func(current, rotated string) {
		t.Helper()
		for path, want := range map[string]string{path: current, path + ".1": rotated} {
			if got, err := os.ReadFile(path); err != nil || string(got) != want {
				t.Errorf("%s: %q, %v, want %q", path, got, err, want)
			}
		}
	}
	stderr, stdout := open(), open()
	fmt.Fprint(stderr, "of the last start,")
	log := Rotating(path, 20, stderr, stdout)
	fmt.Fprint(log, "1,")
	fmt.Fprint(log, "2,")
	expectFiles("", "of the last start,1,2,")
	fmt.Fprint(log, "3,")
	fmt.Fprint(stderr, "a panic,")
	fmt.Fprint(stdout, "else,")
	expectFiles("3,a panic,else,", "of the last start,1,2,")
	fmt.Fprint(log, "4, and much more,")
	fmt.Fprint(log, "5,")
	expectFiles("", "3,a panic,else,4, and much more,5,")
	if other := Rotating(path+".1", 20, stderr); other != stderr {
		t.Errorf("standard error that is another file is a %T", other)
	}
}
