//go:build integration

package clients_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestK9s navigates k9s through a terminal.
func TestK9s(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	h.Troupe("create", "namespace", "upstairs")
	h.TroupeIn(e2e.PodManifest("ground", "troupe-test", nil), "apply", "-f", "-")
	h.TroupeIn(e2e.PodManifest("attic", "troupe-test", nil), "apply", "-n", "upstairs", "-f", "-")
	e2e.WaitPod(t, h, "ground", "is ready", e2e.IsReady)
	h.Troupe("wait", "--for=condition=Ready", "pod/attic", "-n", "upstairs", "--timeout=3m")

	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "config.yaml"), []byte("k9s: {skipLatestRevCheck: true}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c := h.Command(t.Context(), lab.Client(t, "k9s"), "--kubeconfig", e2e.Kubeconfig(t, h), "--all-namespaces", "--command", "pods")
	c.Env = append(os.Environ(), "K9S_CONFIG_DIR="+dir, "K9S_LOGS_DIR="+dir, "TERM=xterm-256color")
	s := e2e.StartTerminal(t, c)
	s.Expect("ground") // the first row is selected
	s.Expect("attic")
	// The key d describes the selected pod.
	s.Type("d")
	s.Expect("default/ground")
	s.Expect("Service Account")
	s.Expect(e2e.Pod(t, h, "ground").Status.PodIP)
	s.Type(":q\r")
	s.Expect("\x1b[?1049l") // k9s has left the alternate screen
	s.ExpectSuccess()
}
