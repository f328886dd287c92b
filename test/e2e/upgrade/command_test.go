//go:build integration

package upgrade_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// upgradeCommand returns the arguments of "troupe upgrade". Its timeout suits a busy test host.
func upgradeCommand(t *testing.T, release string, flags ...string) []string {
	return append([]string{"upgrade", release, "--snapshot-dir", t.TempDir(), "--timeout=2m"}, flags...)
}

// checkRelease verifies that the host's agent runs a version, and that the same one starts next time. A release is
// identified by its archive's SHA-256, the first 64 characters of SHA256SUMS.
func checkRelease(t *testing.T, h *lab.Host, release string) {
	t.Helper()
	sums, err := os.ReadFile(filepath.Join(release, "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	i, err := e2e.DialSDK(t, h).Installation(e2e.RequestContext(t))
	if err != nil || i.GetRunningArchive() != string(sums[:64]) {
		t.Fatalf("%s does not run %s: %v, %v", h.Name, sums, i, err)
	}
	if next, err := filepath.EvalSymlinks(filepath.Join(h.Prefix(), "bin", "trouped")); err != nil || filepath.Dir(next) != i.GetDirectory() {
		t.Fatalf("%s runs from %s, but would start %s: %v", h.Name, i.GetDirectory(), next, err)
	}
}

func expectFailure(t *testing.T, h *lab.Host, args []string, want ...string) {
	t.Helper()
	out, stderr, code := h.TryTroupe("", args...)
	t.Logf("%s%s", out, stderr)
	for _, text := range want {
		if code != 1 || !strings.Contains(stderr, text) {
			t.Fatalf("troupe %s: exit code %d, want 1 and %q", strings.Join(args, " "), code, text)
		}
	}
}

// "troupe upgrade" rolls back a release whose agent crashes within --min-ready, and keeps a good one. Neither
// restarts a pod. The releases are this checkout's programs, packed with a version and an optional defect.
func TestUpgradeCommandOnASingleNode(t *testing.T) {
	t.Parallel()
	old, broken, good := lab.NewRelease(t, "1.0.0", lab.NoDefect), lab.NewRelease(t, "1.1.0", lab.CrashesWhenReady), lab.NewRelease(t, "1.1.1", lab.NoDefect)
	h := e2e.NewHost(t, lab.Options{Name: "m1", Restart: true, Containerd: lab.StartContainerd(t)})
	h.Install(old)
	h.Up()
	h.LoadImages("busybox", "troupe-test")
	checkPods := e2e.StartCanary(t, h)

	expectFailure(t, h, upgradeCommand(t, broken, "--min-ready=1m"), "node m1 rolled back", "the new agent exited")
	checkRelease(t, h, old)
	e2e.WaitOutput(t, h, "UpgradeRolledBack", "get", "events")
	lab.Eventually(t, e2e.Timeout, "why reports the rollback", func() error {
		out, stderr, _ := h.TryTroupe("", "why", "node", "m1")
		if unwrapped := strings.Join(strings.Fields(out), " "); !strings.Contains(unwrapped, "was rolled back: the new agent exited") {
			return errors.New(out + stderr)
		}
		return nil
	})

	if out := h.Troupe(upgradeCommand(t, good, "--min-ready=0")...); !strings.Contains(out, "node/m1 upgraded to 1.1.1") {
		t.Fatal(out)
	}
	checkRelease(t, h, good)
	agent := h.PID()
	if out := h.Troupe(upgradeCommand(t, good)...); !strings.Contains(out, "all nodes run 1.1.1") || h.PID() != agent {
		t.Errorf("a second run must change nothing: %s", out)
	}
	checkPods(t)
}
