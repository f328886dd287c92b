//go:build integration

package storage_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// A single node's snapshot is restored in place, and on a new node that has only the saved files.
func TestOneMachineIsSavedAndRestored(t *testing.T) {
	t.Parallel()
	ctrd := lab.StartContainerd(t)
	h := e2e.StartWith(t, lab.Options{Containerd: ctrd}, "troupe-test")
	h.Troupe("create", "secret", "generic", "password", "--from-literal=word=open")
	h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
	h.TroupeIn(e2e.PodManifest("bare", "troupe-test", nil), "apply", "-f", "-")
	e2e.WaitReady(t, h, "web", 2)
	e2e.WaitPod(t, h, "bare", "is Ready", e2e.IsReady)
	file := filepath.Join(t.TempDir(), "snapshot")
	h.Troupe("snapshot", "save", file)

	h.Troupe("delete", "rc/web", "pod/bare", "secret/password", "--now")
	h.Troupe("create", "configmap", "later", "--from-literal=a=1")
	whole := func(h *lab.Host) {
		t.Helper()
		e2e.WaitReady(t, h, "web", 2)
		e2e.WaitPod(t, h, "bare", "is Ready", e2e.IsReady)
		if out := h.Troupe("get", "secret", "password", "-o", "jsonpath={.data.word}"); out != "b3Blbg==" {
			t.Errorf("the secret holds %q", out)
		}
		if out := h.Troupe("get", "configmap", "later", "--ignore-not-found"); out != "" {
			t.Errorf("what came later is there: %s", out)
		}
		if out := h.Troupe("get", "nodes", "-o", "name"); out != "node/"+h.Name+"\n" {
			t.Errorf("nodes: %s", out)
		}
	}
	h.Troupe("snapshot", "restore", file)
	whole(h)
	if _, said, code := h.TryTroupe("", "members"); code == 0 || !strings.Contains(said, "single-node cluster") {
		t.Errorf("members of a machine alone: %d, %s", code, said)
	}

	other := e2e.StartWith(t, lab.Options{Containerd: ctrd}, "troupe-test")
	if _, said, code := other.TryTroupe("", "snapshot", "restore", file); code == 0 || !strings.Contains(said, "--seal-key") || !strings.Contains(said, "no objects were restored") {
		t.Errorf("without the keys: %d, %s", code, said)
	}
	other.Troupe("snapshot", "restore", file, "--seal-key", filepath.Join(h.Data, "seal.key"))
	whole(other)
}
