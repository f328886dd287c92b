//go:build integration

package external

import (
	"net"
	"net/rpc"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

func TestVolumesAreFlushedUnlessTheyAreUnstagedInTime(t *testing.T) {
	dir, data, program := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "sync")
	staged := filepath.Join(dir, PluginsDir)
	must.Succeed(t, os.Symlink(dir, filepath.Join(data, kubeletLink)), os.Symlink(data, filepath.Join(dir, OwnerLink)),
		os.WriteFile(program, []byte("#!/bin/sh\n: >\"$2/flushed\"\n"), 0o700), os.Mkdir(staged, 0o700))
	must.Succeed(t, unix.Mount("ramfs", staged, "ramfs", 0, ""))
	t.Cleanup(func() { must.Succeed(t, unix.Unmount(staged, unix.MNT_DETACH)) })
	t.Setenv("PATH", filepath.Dir(program))

	v := New(t.Context(), Config{DataDir: data})
	expectFlush := func(situation string, timeout time.Duration, want bool) {
		t.Helper()
		_, err := v.AwaitUnstaged(t.Context(), timeout)
		if flushed := os.Remove(filepath.Join(staged, "flushed")) == nil; flushed != want {
			t.Errorf("%s: flushed %t (error: %v), want %t", situation, flushed, err, want)
		}
	}
	expectFlush("nothing to wait for", time.Minute, false)
	expectFlush("no time left", 0, true)
	connection, _ := net.Pipe()
	v.mounter = rpc.NewClient(connection)
	must.Succeed(t, v.mounter.Close())
	expectFlush("the mounter fails", time.Minute, true)
}
