//go:build integration

package formats_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// The files of a fixture, beside a data directory for each node.
const (
	repositoryDir  = "repository"
	keyFile        = "repository.key"
	snapshotFile   = "snapshot"
	kubeconfigFile = "kubeconfig"
	composeFile    = "shop/compose.yaml" // only if the release has Compose
	deletedDir     = "deleted"           // the files of a deleted PVC; only in later recordings
	clockFile      = "recorded"          // its modification time is the end of the recording
)

// containerdNamespace replaces the lab's random name, because a data directory has its images under that name.
const containerdNamespace = "troupe"

// A fixture is the directory with a recorded cluster. The cluster state contains the paths of the repository and the
// Compose project, so a fixture is always unpacked where it was recorded. test/isolate gives each run that directory.
type fixture string

func newFixture(t *testing.T, name string) fixture {
	t.Helper()
	dir := filepath.Join(os.TempDir(), name)
	must.Succeed(t, os.Mkdir(dir, 0o755))
	t.Cleanup(func() { must.Succeed(t, os.RemoveAll(dir)) })
	return fixture(dir)
}

func (f fixture) path(name string) string { return filepath.Join(string(f), name) }

func (f fixture) has(name string) bool {
	_, err := os.Stat(f.path(name))
	return err == nil
}

// newHosts returns the server and the worker node. A new switch gives them the same addresses each time.
func newHosts(t *testing.T, programs string) (server, worker *lab.Host) {
	t.Helper()
	lab.Admit(t, 2)
	network := lab.NewSwitch(t)
	return newHost(t, "m1", network, programs), newHost(t, "m2", network, programs)
}

func newHost(t *testing.T, name string, network *lab.Switch, programs string) *lab.Host {
	t.Helper()
	h := lab.NewHost(t, lab.Options{Name: name, Switch: network, Programs: programs, Settings: lab.SlowFailureDetection})
	h.Options.Flags = []string{"--advertise", h.Addr.String(), "--containerd-namespace", containerdNamespace}
	return h
}

// runTar runs tar with the options that keep a data directory whole.
func runTar(t *testing.T, args ...string) {
	t.Helper()
	cmd := exec.Command("tar", append([]string{"--xz", "--sparse", "--numeric-owner", "--xattrs", "--xattrs-include=*"}, args...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", cmd, err, out)
	}
}
