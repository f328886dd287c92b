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

func TestFollowersShareOneInotifyInstance(t *testing.T) {
	follow := func(path string) (out *growing, stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		out = newGrowing()
		var reader sync.WaitGroup
		reader.Go(func() { _ = Read(ctx, path, Options{Tail: -1, Follow: true}, out) })
		out.await(t, "one\n")
		return out, func() { cancel(); reader.Wait() }
	}
	var stops []func()
	for range 10 {
		path := filepath.Join(t.TempDir(), "0.log")
		put(t, path, day+"0Z stdout F one\n")
		out, stop := follow(path)
		stops = append(stops, stop)
		_, stopOther := follow(path)
		stopOther()
		put(t, path, day+"1Z stdout F two\n")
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
