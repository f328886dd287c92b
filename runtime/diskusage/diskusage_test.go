package diskusage

import (
	"context"
	"crypto/rand"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
)

const mebibyte = 1 << 20

// idleRuntime has images in root, and no containers.
type idleRuntime struct {
	Runtime
	root string
}

func (r idleRuntime) RootDir(context.Context) (string, error) { return r.root, nil }

func (idleRuntime) Containers(context.Context) ([]container.Container, error) { return nil, nil }

func TestEachKindCountsItsBytesOnTheHost(t *testing.T) {
	dir := t.TempDir()
	s := survey{dir: dir, dataDir: dir, runtime: idleRuntime{root: filepath.Join(dir, "containerd")}}
	content := make([]byte, mebibyte)
	must.Get(rand.Read(content))(t) // the file system may compress
	want := map[Kind]int64{}
	for file, kind := range map[string]Kind{
		"volumes/v/image":         Volume,
		"containerd/layer":        Images,
		"logs/0.log":              Logs,
		"audit/audit.log":         Logs,
		"journal/snapshots/state": Journal,
		"journal/set-aside-1/log": SetAsideJournals,
		"history/changes":         History,
		"snapshots/state":         Snapshots,
	} {
		must.Succeed(t, os.MkdirAll(filepath.Dir(s.path(file)), 0o700))
		must.Succeed(t, os.WriteFile(s.path(file), content, 0o600))
		want[kind]++
	}
	must.Succeed(t, os.WriteFile(s.path("volumes/v/disk.json"), []byte("{}"), 0o600))
	must.Succeed(t, os.Truncate(s.path("volumes/v/image"), 1<<30)) // adds a hole

	got := map[Kind]int64{}
	for _, c := range s.consumers(t.Context()) {
		got[c.Kind] += c.Bytes / mebibyte
	}
	if !maps.Equal(got, want) {
		t.Errorf("MiB by kind: got %v, want %v", got, want)
	}
}

func TestByInodesSortsACopy(t *testing.T) {
	bySize := []Consumer{{Kind: Images, Bytes: 9, Inodes: 1}, {Kind: Logs, Bytes: 1, Inodes: 9}}
	if got := ByInodes(bySize); got[0].Kind != Logs || bySize[0].Kind != Images {
		t.Errorf("got %v from %v, want logs first only in the result", got, bySize)
	}
}
