//go:build integration

package freezeorder

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

const (
	ioctlFreeze = 0xc0045877 // FIFREEZE
	ioctlThaw   = 0xc0045878 // FITHAW
	timeout     = time.Minute
)

// mountImage mounts a new file system at dir/root.
func mountImage(t *testing.T, dir, size string) string {
	t.Helper()
	image, root := filepath.Join(dir, "image"), filepath.Join(dir, "root")
	must.Succeed(t, os.MkdirAll(root, 0o700))
	for _, command := range [][]string{{"mkfs.ext4", "-q", image, size}, {"mount", "-o", "loop", image, root}} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", command[0], err, out)
		}
	}
	t.Cleanup(func() { must.Succeed(t, unix.Unmount(root, unix.MNT_DETACH), os.Remove(root)) })
	return root
}

// replayFreeze freezes the test's own file systems, which are mounted in and below outer, in
// qemu-guest-agent's order. It always thaws them, the outer one first, which unblocks the others.
func replayFreeze(t *testing.T, outer string) {
	t.Helper()
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(outer))
	must.Succeed(t, err)
	var files []*os.File
	for _, m := range mounts {
		f, err := os.Open(m.Mountpoint)
		must.Succeed(t, err)
		defer f.Close()
		files = append(files, f)
	}
	frozen := make(chan error, 1)
	go func() {
		var failed error
		for _, f := range slices.Backward(files) {
			if err := unix.IoctlSetInt(int(f.Fd()), ioctlFreeze, 0); !errors.Is(err, unix.EBUSY) { // EBUSY: frozen through another mount
				failed = errors.Join(failed, err)
			}
		}
		frozen <- failed
	}()
	select {
	case err = <-frozen:
	case <-time.After(timeout):
		_ = unix.IoctlSetInt(int(files[0].Fd()), ioctlThaw, 0)
		err = errors.Join(errors.New("the freeze blocked"), <-frozen)
	}
	for _, f := range files {
		_ = unix.IoctlSetInt(int(f.Fd()), ioctlThaw, 0) // fails for the second mount of a file system
	}
	must.Succeed(t, err)
}

// For a VM snapshot, qemu-guest-agent freezes file systems in reverse mount order. That deadlocks if a bind mount of
// the outer file system comes after a loop-mounted volume. Keep must then list the volume again, with a marker mount.
func TestVolumesAreFrozenBeforeTheFileSystemOfTheirImages(t *testing.T) {
	outer := mountImage(t, t.TempDir(), "128M")
	dir := filepath.Join(outer, "volumes")
	volumes := []string{mountImage(t, filepath.Join(dir, "a"), "16M"), mountImage(t, filepath.Join(dir, "b"), "16M")}
	bind := func(i int) {
		subPath := filepath.Join(outer, fmt.Sprint("subpath", i))
		must.Succeed(t, os.Mkdir(subPath, 0o700), unix.Mount(subPath, subPath, "", unix.MS_BIND, ""))
	}
	table := func() []*mountinfo.Info {
		mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(outer))
		must.Succeed(t, err)
		return mounts
	}
	bind(0)
	if got := misplaced(table(), dir); !slices.Equal(got, volumes) {
		t.Fatalf("misplaced volumes: %v, want %v", got, volumes)
	}

	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- Keep(ctx, dir, slog.Default()) }()
	defer func() { cancel(); must.Succeed(t, <-stopped) }()
	for binds := 2; binds <= 4; binds++ {
		bind(binds)
		for deadline := time.Now().Add(timeout); len(misplaced(table(), dir)) > 0; time.Sleep(minInterval) {
			if time.Now().After(deadline) {
				t.Fatal("the order was not restored")
			}
		}
		for _, volume := range volumes {
			must.Succeed(t, os.WriteFile(filepath.Join(volume, "dirty"), make([]byte, 1<<20), 0o600))
		}
		replayFreeze(t, outer)
		// The mounts are the outer one, the bind mounts, and each volume with one marker.
		if got, most := len(table()), 1+binds+2*len(volumes); got > most {
			t.Fatalf("%d mounts, want at most %d: markers pile up", got, most)
		}
	}
}
