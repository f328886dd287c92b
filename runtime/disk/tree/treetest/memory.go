package treetest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// LongLinks creates n hard links with paths of 3,500 bytes below dir. Half of them are names of a symbolic link
// with an equally long target.
func LongLinks(t testing.TB, dir string, n int) {
	t.Helper()
	long := strings.Repeat(strings.Repeat("d", 249)+"/", 14)
	name := func(i int) string { return filepath.Join(dir, long, strconv.Itoa(i)) }
	err := errors.Join(os.MkdirAll(filepath.Join(dir, long), 0o755), os.WriteFile(name(0), []byte("data"), 0o644), os.Symlink(long, name(1)))
	for i := 2; i < n && err == nil; i++ {
		err = unix.Link(name(i%2), name(i))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// BulkyFiles creates n empty files in dir, each with its own 2 KiB attribute and with four names of 250 bytes.
func BulkyFiles(t testing.TB, dir string, n int) {
	t.Helper()
	name := func(link, i int) string { return fmt.Sprintf("%s/%d-%d-%0240d", dir, link, i, 0) }
	for i := range n {
		err := errors.Join(os.WriteFile(name(0, i), nil, 0o644), unix.Setxattr(name(0, i), "user.bulk", fmt.Appendf(nil, "%-2048d", i), 0))
		for link := 1; link < 4 && err == nil; link++ {
			err = unix.Link(name(0, i), name(link, i))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// LiveHeap returns the size of all reachable objects, in bytes.
func LiveHeap() int {
	// MemStats.HeapAlloc would add the garbage that other goroutines have made since the mark phase.
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	runtime.GC()
	metrics.Read(live)
	return int(live[0].Value.Uint64())
}
