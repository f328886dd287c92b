//go:build integration && long

package install_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestUpgradeCommandUnderSystemd rolls back releases that systemd restarts and that it gives up on, and keeps a good
// one across a reboot. m is a host in its own namespaces (package_test.go). lab.NewRelease packs this checkout's
// programs with a version and a defect. With CrashesAtStart, the agent exits with code 78, after which systemd does not
// restart it.
func TestUpgradeCommandUnderSystemd(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.boot()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	m.run("sh", m.copyIn(filepath.Join(root, "deploy", "install.sh"), "install.sh"), m.copyIn(lab.NewRelease(t, "1.0.0", lab.NoDefect), "old"))
	m.run("troupe", "up", "--detach")
	m.run("troupe", "image", "load", m.copyIn(lab.Image(t, "busybox"), "busybox.tar"))
	m.run("troupe", "run", "p", "--image", "busybox", "--image-pull-policy", "Never", "--overrides", `{"spec": {"terminationGracePeriodSeconds": 1}}`, "--", "sleep", "54321")
	containerPID := func() (pid string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the pod's container runs", func() (err error) {
			pid, err = m.try("pgrep", "-xf", "sleep 54321")
			return err
		})
		return pid
	}
	agentBinary := func() string { return m.run("readlink", "/proc/"+m.agentPID()+"/exe") }
	first, old := containerPID(), agentBinary()

	for version, c := range map[string]struct {
		defect lab.Defect
		want   string
	}{
		"1.1.0": {lab.CrashesAtStart, "the new agent exited"},
		"1.1.1": {lab.CrashesWhenReady, "the new agent exited"},
		"1.1.2": {lab.HangsAtStart, "it does not respond"},
	} {
		release := m.copyIn(lab.NewRelease(t, version, c.defect), version)
		out, err := m.try("troupe", "upgrade", release, "--snapshot-dir", "/media", "--timeout=30s", "--min-ready=1m")
		if t.Log(out); err == nil || !strings.Contains(out, c.want) {
			t.Fatalf("%s: %v, want a rollback with %q", version, err, c.want)
		}
		m.run("rm", "-r", release)
		if m.waitServiceState("active"); agentBinary() != old {
			t.Fatalf("after %s, the agent is %s", version, agentBinary())
		}
	}

	if out := m.run("troupe", "upgrade", m.copyIn(lab.NewRelease(t, "1.2.0", lab.NoDefect), "good"), "--snapshot-dir", "/media", "--timeout=2m"); strings.Contains(out, "Warning: node ") {
		t.Errorf("the good release caused a warning: %s", out)
	}
	m.run("systemctl", "restart", "containerd") // it needs the shim's path from before the upgrade
	m.run("troupe", "wait", "--for=condition=Ready", "node", "--all", "--timeout=2m")
	if now := containerPID(); now != first {
		t.Errorf("the container's process was %s and is %s", first, now)
	}
	m.powerOff()
	m.boot()
	if m.waitServiceState("active"); !strings.Contains(agentBinary(), "/releases/1.2.0-") {
		t.Errorf("after a reboot, the agent is %s", agentBinary())
	}
	containerPID()

	m.run("/usr/local/lib/troupe/install.sh", "--uninstall")
	if left := m.run("find", "/usr/local", "/etc/systemd", "-iname", "*troupe*"); left != "" {
		t.Errorf("left behind: %s", left)
	}
}
