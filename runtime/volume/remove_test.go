//go:build integration

package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/growthtest"
	"github.com/troupe-sh/troupe/internal/must"
)

func createFile(t *testing.T, path string) {
	t.Helper()
	must.Succeed(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("data"), 0o600))
}

func bindDir(t *testing.T, source, target string) {
	t.Helper()
	must.Succeed(t, os.MkdirAll(target, 0o700), unix.Mount(source, target, "", unix.MS_BIND, ""))
}

// The host's directory is on the file system of the pod's, so both have the same device number.
func TestRemovalDeletesNothingBelowAMount(t *testing.T) {
	for name, leave := range map[string]func(t *testing.T, host, at string){
		"a bind mount among many files": func(t *testing.T, host, at string) {
			for i := range removalBatch {
				createFile(t, at+strconv.Itoa(i))
			}
			bindDir(t, host, at)
		},
		"stacked mounts that hide a file": func(t *testing.T, host, at string) {
			createFile(t, at+"/hidden")
			bindDir(t, host, at)
			bindDir(t, host, at)
		},
		"a mount inside a mount": func(t *testing.T, host, at string) {
			must.Succeed(t, os.Mkdir(at, 0o700), unix.Mount("tmpfs", at, "tmpfs", 0, ""))
			bindDir(t, host, at+"/inner")
		},
		"a busy mount": func(t *testing.T, host, at string) {
			bindDir(t, host, at)
			open := must.Get(os.Open(at + "/sub/file"))(t)
			t.Cleanup(func() { open.Close() })
		},
		"a mounted file": func(t *testing.T, host, at string) {
			createFile(t, at)
			must.Succeed(t, unix.Mount(host+"/sub/file", at, "", unix.MS_BIND, ""))
		},
		"a symbolic link": func(t *testing.T, host, at string) { must.Succeed(t, os.Symlink(host, at)) },
		"a hung mount": func(t *testing.T, _, at string) {
			must.Succeed(t, os.Mkdir(at, 0o700))
			hang(t, at)
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, root := newVolumes(t)
			host, dir := root+"/host", root+"/pods/uid"
			createFile(t, host+"/sub/file")
			createFile(t, dir+"/a/b/c/file")
			leave(t, host, dir+"/a/b/c/leftover")
			must.Succeed(t, unmountAndRemove(dir))
			wantContent(t, host+"/sub/file", "data")
			if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the pod's directory: %v, want it to be gone", err)
			}
		})
	}
}

func TestRemovalCostDoesNotGrowWithPods(t *testing.T) {
	const mountsPerPod = 6
	growthtest.Flat(t, 10, func(pods int) growthtest.Cost {
		v, _ := newVolumes(t)
		source := t.TempDir()
		for i := range pods * mountsPerPod {
			bindDir(t, source, filepath.Join(v.dir, "others", strconv.Itoa(i)))
		}
		return growthtest.Measure(func() {
			createFile(t, v.dir+"/uid/plugins/projected/token/ready")
			bindDir(t, source, v.dir+"/uid/volumes/projected/token")
		}, func() { must.Succeed(t, v.Teardown(t.Context(), "uid")) })
	})
}
