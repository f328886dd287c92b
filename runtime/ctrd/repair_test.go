//go:build integration

package ctrd_test

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/runtime/ctrd"
)

// nodeWithOwnContainerd (torn_test.go) starts a containerd that stores its data in base/NAME/data. m.output runs a
// container, and fails the test unless it exits with 0.

func command(t *testing.T, name string, args ...string) {
	t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v: %s", name, args, err, out)
	}
}

// cutPower stops the ext4 file system at dir without flushing its journal or data.
func cutPower(t *testing.T, dir string) {
	t.Helper()
	const (
		shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN
		noLogFlush = 2
	)
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := unix.IoctlSetPointerInt(int(f.Fd()), shutdown, noLogFlush); err != nil {
		t.Fatal(err)
	}
}

// Once an import or a pull has returned, the image must be on disk. Files that were not synced would be empty after
// the power cut, which the container checks.
func TestImagesSurviveAPowerCut(t *testing.T) {
	data, disk := filepath.Join(base, "loop"), filepath.Join(t.TempDir(), "disk")
	link := filepath.Join(base, "power/data/containerd") // wipe allows no mount below the data directory
	if err := errors.Join(os.Mkdir(data, 0o711), os.MkdirAll(filepath.Dir(link), 0o711), os.Symlink(data, link)); err != nil {
		t.Fatal(err)
	}
	command(t, "mkfs.ext4", "-q", disk, "512M")
	command(t, "mount", "-o", "loop", disk, data)
	defer func() { _, _, _ = unix.Unmount(data, unix.MNT_DETACH), os.Remove(link), os.Remove(data) }()
	m, d, private := nodeWithOwnContainerd(t, "power") // loads busybox
	defer func() {
		m.wipe(t)
		if err := d.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	survives := func(image string) {
		t.Helper()
		cutPower(t, data)
		if err := errors.Join(m.Close(), syscall.Kill(d.PID, syscall.SIGKILL), d.Wait(t.Context()), unix.Unmount(data, unix.MNT_DETACH)); err != nil {
			t.Fatal(err)
		}
		// A copy, because another mount namespace may still hold the stopped file system.
		command(t, "cp", "--sparse=always", disk, disk+"+")
		disk += "+"
		command(t, "mount", "-o", "loop", disk, data)
		restarted, err := ctrd.Private(t.Context(), private)
		if err != nil {
			t.Fatal(err)
		}
		d, m.Runtime = restarted, m.connect(t)
		if err := m.Configure(t.Context(), suite.Network); err != nil {
			t.Fatal(err)
		}
		m.sandbox(t, sandboxSpec("p1"))
		s := m.spec("p1", "c1", "test -z \"$(find / -xdev -maxdepth 1 -type f -size 0)\"")
		s.Image = image
		m.output(t, s)
		if err := m.RemoveSandbox(t.Context(), "p1"); err != nil {
			t.Fatal(err)
		}
	}
	survives(image)

	pulled := startRegistry(t)(t, "app:1", "1", container.Auth{}) // adds a file in the root directory
	if _, err := m.Pull(t.Context(), pulled, container.Auth{}, nil); err != nil {
		t.Fatal(err)
	}
	survives(pulled)

	archive, err := suite.Busybox("no-new-layer", v1.Config{Env: []string{"OTHER=1"}})
	if err == nil {
		_, err = m.Import(t.Context(), bytes.NewReader(archive))
	}
	if err != nil {
		t.Fatal(err)
	}
	survives("no-new-layer")
}

// containerd trusts the layers and blobs that it has. After their files are damaged, getting the same image again must
// restore content, modes and deletions.
func TestLoadingOrPullingAgainRepairsAnImage(t *testing.T) {
	m, d, private := nodeWithOwnContainerd(t, "repair")
	defer func() {
		m.wipe(t)
		if err := d.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	// The image is busybox with two more layers. The whiteout ".wh.deleted" removes a file of the layer below.
	name, img := publishLayers(t,
		[]tar.Header{{Name: "x/", Mode: 0o750}, {Name: "x/deleted"}, {Name: "x/file", Mode: 0o640, Uid: 7}},
		[]tar.Header{{Name: "x/.wh.deleted"}, {Name: "x/link", Typeflag: tar.TypeSymlink, Linkname: "file"}},
	)
	var archive bytes.Buffer
	if err := tarball.Write(tag(t, name), img, &archive); err != nil {
		t.Fatal(err)
	}
	// damage applies f to the files below containerd's directory that match pattern.
	damage := func(pattern string, f func(path string) error) {
		t.Helper()
		paths, err := filepath.Glob(filepath.Join(private.DataDir, "containerd", pattern))
		damaged := 0
		for _, path := range paths {
			// containerd deletes the temporary snapshots of the last repair in the background.
			if failed := f(path); !errors.Is(failed, os.ErrNotExist) {
				err = errors.Join(err, failed)
				damaged++
			}
		}
		if err != nil || damaged == 0 {
			t.Fatalf("damage %s: %d files, %v", pattern, damaged, err)
		}
	}
	const layers, blobs = "*.snapshotter.*/snapshots/*/fs/", "*.content.*/blobs/*/*"
	truncate := func(path string) error { return os.Truncate(path, 0) }
	m.sandbox(t, sandboxSpec("p1"))

	for how, get := range map[string]func() error{
		"load": func() error {
			_, err := m.Import(t.Context(), bytes.NewReader(archive.Bytes()))
			return err
		},
		"pull": func() error {
			_, err := m.PullAndRepair(t.Context(), name, container.Auth{}, nil)
			return err
		},
	} {
		if err := get(); err != nil {
			t.Fatal(err)
		}
		// A container keeps the damaged layers from being collected.
		holder := m.spec("p1", how, "true")
		holder.Image = name
		if err := m.Create(t.Context(), holder); err != nil {
			t.Fatal(err)
		}
		for i, blobDamage := range []func(string) error{nil, truncate, os.Remove} {
			damage(layers+"bin/busybox", truncate)
			damage(layers+"x/[dl]*", os.Remove)
			damage(layers+"x/file", func(path string) error { return os.Rename(path, path+"-stray") })
			damage(layers+"x", func(path string) error { return os.Chmod(path, 0o700) })
			if blobDamage != nil {
				damage(blobs, blobDamage)
				m.restart(t, func(*ctrd.Config) {})
				if _, err := m.Image(t.Context(), name); !errors.Is(err, container.ErrNotFound) {
					t.Errorf("%s %d: an image with a damaged manifest: %v, want not found", how, i, err)
				}
			}
			if err := get(); err != nil {
				t.Fatalf("%s %d: %v", how, i, err)
			}
			s := m.spec("p1", fmt.Sprint(how, i), "cd /x; stat -c '%N %a %u' . *")
			s.Image = name
			const want = ". 750 0\nfile 640 7\n'link' -> 'file' 777 0"
			m.start(t, s)
			must.Eventually(t, waitTimeout, "three lines of output", func() bool { return strings.Count(m.logs.outputOf(s.ID), "\n") >= 3 })
			if got := strings.TrimSpace(m.logs.outputOf(s.ID)); got != want {
				t.Errorf("%s %d: the container sees\n%s\nwant\n%s", how, i, got, want)
			}
		}
	}
}

func tag(t *testing.T, image string) name.Tag {
	t.Helper()
	ref, err := name.NewTag(image)
	if err != nil {
		t.Fatal(err)
	}
	return ref
}
