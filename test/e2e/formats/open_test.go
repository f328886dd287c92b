//go:build integration

package formats_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/deploy"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

const (
	suffix = ".tar.xz"
	// oldData is what testdata/note.c prints if its volume has the recorded file.
	oldData = "old data"
)

var composeServices = []string{"plain", "sized"}

func TestRecordedClustersOpen(t *testing.T) {
	t.Parallel()
	archives := must.Get(filepath.Glob("testdata/*" + suffix))(t)
	if len(archives) == 0 {
		t.Fatal("testdata has no recording")
	}
	programs := shiftablePrograms(t)
	for _, archive := range archives {
		t.Run(fixtureName(archive), func(t *testing.T) {
			t.Parallel()
			openFixture(t, programs, archive)
		})
	}
}

func fixtureName(archive string) string { return strings.TrimSuffix(filepath.Base(archive), suffix) }

func shiftablePrograms(t *testing.T) string {
	return lab.ShiftablePrograms(t, repo.Path("bin"), deploy.Programs()...)
}

func openFixture(t *testing.T, programs, archive string) {
	f := newFixture(t, fixtureName(archive))
	runTar(t, "--extract", "--file", archive, "--directory", string(f))
	offset := time.Until(must.Get(os.Stat(f.path(clockFile)))(t).ModTime().Add(time.Minute))

	// The recovery comes first and is read-only, so that both parts find the repository as it was recorded.
	t.Run("recovery", func(t *testing.T) {
		h := newHost(t, "m1", lab.NewSwitch(t), programs)
		h.SetClockOffset(offset)
		recoverFromRepository(t, f, h)
	})
	t.Run("restart", func(t *testing.T) {
		server, worker := newHosts(t, programs)
		for _, h := range []*lab.Host{server, worker} {
			bootRecordedNode(t, f, h)
			h.SetClockOffset(offset)
		}
		startFromCheckpoint(t, worker)
		server.Up()
		checkCluster(t, f, server)
		restoreSnapshot(t, f, server)
	})
}

// bootRecordedNode gives h its recorded data directory, and a new boot ID. It clears the recorded hardware ID, because
// on other hardware a node waits for its servers before it starts any pod.
func bootRecordedNode(t *testing.T, f fixture, h *lab.Host) {
	t.Helper()
	must.Succeed(t, os.Rename(f.path(h.Name), h.Data))
	recorded := identity.Open(filepath.Join(h.Data, "pki", "identity.json"), slog.Default())
	must.Succeed(t, recorded.Update(func(s *identity.State) { s.Hardware = "" }))
	h.Reboot()
}

// recoverFromRepository restores the state, the pushed image and the volume on a new host.
func recoverFromRepository(t *testing.T, f fixture, h *lab.Host) {
	h.Options.Flags = append(h.Options.Flags, "--cluster", "m1")
	h.Up()
	h.Troupe("volume", "repository", "default", f.path(repositoryDir), "--key-file", f.path(keyFile), "--read-only")
	h.Troupe("snapshot", "restore-from", "default")
	h.Troupe("volume", "restore", "data")
	expectSecret(t, h)
	e2e.WaitOutput(t, h, oldData, "logs", "deployment/db")
}

// startFromCheckpoint starts the worker node while its server is down.
func startFromCheckpoint(t *testing.T, worker *lab.Host) {
	if _, stderr, _ := worker.TryUp("--wait=1s"); !strings.Contains(stderr, "not Ready after") {
		t.Fatalf("the worker node must start, and wait for its server: %s", stderr)
	}
	lab.Eventually(t, e2e.Timeout, "the worker node starts its pod without a leader", func() error {
		tasks, err := worker.TryCtr("--namespace", containerdNamespace, "tasks", "ls")
		if err == nil && !strings.Contains(tasks, "RUNNING") {
			err = fmt.Errorf("its tasks are: %s", tasks)
		}
		return err
	})
}

func checkCluster(t *testing.T, f fixture, server *lab.Host) {
	e2e.WaitOutput(t, server, "ann", "--kubeconfig", f.path(kubeconfigFile), "auth", "whoami")
	expectSecret(t, server)
	e2e.WaitOutput(t, server, oldData, "logs", "deployment/db")

	// The worker node runs a new pod from the pushed image, and the server reaches it, through the mesh if there is one.
	server.TroupeIn(e2e.PodManifest("new", "note:1", []string{"/file"}, "nodeName: m2"), "create", "-f", "-")
	e2e.WaitOutput(t, server, "created", "logs", "new")
	address := e2e.WaitPod(t, server, "new", "is ready", e2e.IsReady).Status.PodIP
	lab.Eventually(t, e2e.Timeout, "the server reaches the worker node's pod", func() error {
		return server.Command(t.Context(), "busybox", "ping", "-c1", "-W1", address).Run()
	})

	server.Troupe("volume", "restore", "copy", "--of", "data")
	expectOldData(t, server, "copy")
	if f.has(deletedDir) {
		server.Troupe("volume", "undelete", "deleted")
		expectOldData(t, server, "deleted")
	}

	if f.has(composeFile) {
		server.Troupe("compose", "-f", f.path(composeFile), "up")
		for _, service := range composeServices {
			e2e.WaitOutput(t, server, oldData, "-n", "shop", "logs", "deployment/"+service)
		}
	}
}

func expectOldData(t *testing.T, server *lab.Host, claim string) {
	t.Helper()
	exported := filepath.Join(t.TempDir(), claim)
	server.Troupe("volume", "export", claim, exported)
	if text := must.Get(os.ReadFile(filepath.Join(exported, "table")))(t); string(text) != oldData+"\n" {
		t.Errorf("the file in PVC %s has %q, want %q", claim, text, oldData)
	}
}

func restoreSnapshot(t *testing.T, f fixture, server *lab.Host) {
	server.Troupe("delete", "secret", "password")
	server.Troupe("snapshot", "restore", f.path(snapshotFile))
	expectSecret(t, server)
}

func expectSecret(t *testing.T, h *lab.Host) {
	t.Helper()
	e2e.WaitOutput(t, h, "sesame", "get", "secret", "password", "-o", "go-template={{.data.word | base64decode}}")
}
