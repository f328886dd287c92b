//go:build integration

package storage_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// recoverOn runs the documented procedure on a host whose agent has never run.
func recoverOn(t *testing.T, h *lab.Host, repository, key string) volumeHost {
	t.Helper()
	keyFile := filepath.Join(t.TempDir(), "key.txt")
	if err := os.WriteFile(keyFile, []byte(key+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range e2e.RecoveryProcedure(t) {
		args := strings.Fields(strings.NewReplacer("/srv/backups", repository, "key.txt", keyFile).Replace(command))
		if args[0] != "up" {
			t.Log(h.Troupe(args...))
			if args[1] == "repository" {
				h.Troupe(args...) // as after an interruption
				expectNoOwnSnapshot(t, h)
			}
			continue
		}
		if out, stderr, code := h.TryUp(args[1:]...); code != 0 {
			t.Fatal(out, stderr)
		}
		h.LoadImages("busybox") // the lab has no registry
	}
	return volumeHost{h, t}
}

// expectNoOwnSnapshot checks that a fresh cluster does not save its empty state, which would make a later recovery ambiguous.
func expectNoOwnSnapshot(t *testing.T, h *lab.Host) {
	t.Helper()
	lab.Never(t, 2*time.Second, "the fresh cluster saves a snapshot", func() error {
		if list := h.Troupe("snapshot", "backups"); strings.Contains(list, "(this cluster)") {
			return errors.New(list)
		}
		return nil
	})
}

// loseNode runs a StatefulSet and a bare pod with data on a node, backs both up, and destroys the node.
func loseNode(t *testing.T, o lab.Options) (repository, key string) {
	repository = filepath.Join(t.TempDir(), "backups")
	s := volumeHost{e2e.StartWith(t, o, "busybox"), t}
	s.Troupe("create", "secret", "generic", "password", "--from-literal=word=open")
	// The pod keeper-0 mounts the PVC data-keeper-0 at /data, and bare mounts notes. waitPodOutput takes the expected
	// text, a pod and a script (claims_test.go).
	s.apply(keeperStatefulSet(1), claim("notes", "16Mi"), podWithVolume("bare", pvcSource("notes")))
	s.waitPodOutput("one", "keeper-0", "echo one | tee /data/file")
	s.waitPodOutput("two", "bare", "echo two | tee /data/file")
	// The last word of the output is the repository's encryption key. The cluster's state is backed up there
	// automatically.
	words := strings.Fields(s.Troupe("volume", "repository", "default", repository))
	s.Troupe("volume", "backup", "data-keeper-0")
	s.waitOutput("its only backups are on its own node", "volume", "backup", "notes")
	s.waitOutput("(this cluster)", "snapshot", "backups")
	s.Down("--purge", "--delete-volumes", "--grace=1s")

	// The disk is mounted somewhere else on the next node.
	if err := os.Rename(repository, repository+"-found"); err != nil {
		t.Fatal(err)
	}
	return repository + "-found", words[len(words)-1]
}

// checkRecovered checks that the data and the Secret ("open" in base64) of loseNode are back.
func (s volumeHost) checkRecovered(repository string) {
	s.waitPodOutput("one", "keeper-0", "cat /data/file")
	s.waitPodOutput("two", "bare", "cat /data/file")
	s.waitOutput("b3Blbg==", "get", "secret", "password", "-o", "jsonpath={.data.word}")
	s.waitOutput(s.Name+":"+repository, "volume", "repository")
	s.waitOutput("No PVC is missing", "volume", "restore", "--missing")
}

// The manual's disaster recovery restores objects and volumes from only the backup repository and its key.
func TestRecoveryOnFreshNode(t *testing.T) {
	t.Parallel()
	o := lab.Options{Name: "node", Containerd: lab.StartContainerd(t)}
	repository, key := loseNode(t, o)
	o.Flags = []string{"--snapshot-interval=1s", "--snapshot-keep=2", "--snapshot-repository=none"}
	s := recoverOn(t, e2e.NewHost(t, o), repository, key)
	s.checkRecovered(repository)

	s.subtest("a scheduled snapshot is an ordinary one", func(s volumeHost) {
		s.Troupe("create", "configmap", "marker")
		saved := filepath.Join(s.t.TempDir(), "saved")
		lab.Eventually(s.t, e2e.Timeout, "two snapshots are kept, and have the ConfigMap", func() error {
			files, _ := filepath.Glob(filepath.Join(s.Data, "snapshots", "*.snapshot"))
			if len(files) != 2 {
				return fmt.Errorf("there are %v", files)
			}
			content, err := os.ReadFile(files[1])
			if err != nil || !strings.Contains(string(content), "marker") {
				return fmt.Errorf("%s is too old (%w)", files[1], err)
			}
			return os.WriteFile(saved, content, 0o600)
		})
		s.Troupe("delete", "configmap", "marker")
		s.Troupe("snapshot", "restore", saved)
		s.waitOutput("marker", "get", "configmap", "marker")
	})
}
