package logs

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

func inotifyInstances() (n int) {
	files, _ := filepath.Glob("/proc/self/fd/*")
	for _, file := range files {
		if target, _ := os.Readlink(file); target == "anon_inode:inotify" {
			n++
		}
	}
	return n
}

// The kernel allows each user few inotify instances, 128 by default. Stopping one follower of a file must not remove
// the watch of another. The files have CRI log entries, Tail: -1 reads them from the start, and out.await
// (read_test.go) waits until the output ends with a text.
func TestFollowersShareOneInotifyInstance(t *testing.T) {
	follow := func(path string) (out *outputBuffer, stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		out = newOutputBuffer()
		var reader sync.WaitGroup
		reader.Go(func() { _ = Read(ctx, path, Options{Tail: -1, Follow: true}, out) })
		out.await(t, "one\n")
		return out, func() { cancel(); reader.Wait() }
	}
	var stops []func()
	for range 10 {
		path := filepath.Join(t.TempDir(), "0.log")
		appendFile(t, path, timePrefix+"0Z stdout F one\n")
		out, stop := follow(path)
		stops = append(stops, stop)
		_, stopOther := follow(path)
		stopOther()
		appendFile(t, path, timePrefix+"1Z stdout F two\n")
		out.await(t, "two\n")
	}
	during := inotifyInstances()
	for _, stop := range stops {
		stop()
	}
	if after := inotifyInstances(); during != 1 || after != 0 {
		t.Errorf("%d instances with followers and %d without, want 1 and 0", during, after)
	}
}
