//go:build integration

package hostlogs_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/hostlogs"
)

// Mount bind-mounts an agent's container logs at "pods" and "containers" in the host's /var/log, where log shippers
// read them. Temporary directories stand in for /var/log.

// newAgent returns a data directory with one log file.
func newAgent(t *testing.T, file string) string {
	data := t.TempDir()
	t.Cleanup(func() { must.Succeed(t, hostlogs.Unmount(data)) })
	must.Succeed(t, os.MkdirAll(filepath.Join(data, "logs/pods"), 0o755), os.WriteFile(filepath.Join(data, "logs/pods", file), nil, 0o640))
	return data
}

func expectTree(t *testing.T, dir, want string) {
	t.Helper()
	var paths []string
	must.Succeed(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, _ fs.DirEntry, err error) error {
		paths = append(paths, path)
		return err
	}))
	if got := strings.Join(paths[1:], " "); got != want {
		t.Fatalf("the directory has %q, want %q", got, want)
	}
}

func TestTheFirstAgentOwnsTheDirectory(t *testing.T) {
	host, other := t.TempDir(), t.TempDir()
	first, second := newAgent(t, "first"), newAgent(t, "second")
	must.Succeed(t, os.Mkdir(filepath.Join(host, "containers"), 0o755))
	must.Succeed(t, hostlogs.Mount(first, host), hostlogs.Mount(first, host))
	if err := hostlogs.Mount(second, host); err == nil || !strings.Contains(err.Error(), "another agent") {
		t.Errorf("the second agent: %v; want an error that names another agent", err)
	}
	must.Succeed(t, hostlogs.Unmount(second))
	expectTree(t, host, "containers pods pods/first")

	must.Succeed(t, hostlogs.Mount(first, other))
	expectTree(t, host, "containers") // it existed before
	expectTree(t, other, "containers pods pods/first")
	must.Succeed(t, hostlogs.Unmount(first))
	expectTree(t, other, "")
	expectTree(t, first, "logs logs/containers logs/pods logs/pods/first")
}

func TestAKubeletsLogsAreLeftAlone(t *testing.T) {
	host := t.TempDir()
	agent := newAgent(t, "ours")
	must.Succeed(t, os.MkdirAll(filepath.Join(host, "containers/theirs"), 0o755))
	if err := hostlogs.Mount(agent, host); err == nil || !strings.Contains(err.Error(), "kubelet") {
		t.Errorf("Mount: %v; want an error that names the kubelet", err)
	}
	must.Succeed(t, hostlogs.Unmount(agent))
	expectTree(t, host, "containers containers/theirs")
}

func TestMountsOfDeletedLogsAreReplaced(t *testing.T) {
	host := t.TempDir()
	agent := newAgent(t, "old")
	must.Succeed(t, hostlogs.Mount(agent, host), os.RemoveAll(filepath.Join(agent, "logs")), hostlogs.Mount(agent, host))
	must.Succeed(t, os.WriteFile(filepath.Join(agent, "logs/pods/new"), nil, 0o640))
	expectTree(t, host, "containers pods pods/new")
	must.Succeed(t, os.RemoveAll(filepath.Join(agent, "logs/pods")), hostlogs.Unmount(agent))
	must.Succeed(t, os.Remove(filepath.Join(host, "pods"))) // fails for a mount point
}
