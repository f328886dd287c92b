//go:build integration

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The agent starts from a configuration file, reloads it on SIGHUP, and reports the changes that it
// cannot apply. Its pods are unaffected.
func TestConfiguration(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{Containerd: lab.StartContainerd(t)})
	file := filepath.Join(h.Dir, "config.yaml")
	configure := func(lines ...string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	base := []string{"name: " + h.Name, "dataDir: " + h.Data, "runDir: " + h.Run}
	// base has three lines, so errors in the added keys are reported from line 4 on.
	configure(append(base, "nodeName: x")...)
	if _, stderr, code := h.TryTroupe("", "up", "--detach", "--config", file); code != 1 || !strings.Contains(stderr, file+`:4: unknown key "nodeName"`) {
		t.Errorf("up with a wrong file: exit code %d: %s", code, stderr)
	}
	configure(base...)
	h.Options.Flags = []string{"--config", file}
	h.Up()
	h.LoadImages("troupe-test")
	h.TroupeIn(e2e.PodManifest("p", "troupe-test", nil), "apply", "-f", "-")
	before := e2e.Identities([]corev1.Pod{*e2e.WaitPod(t, h, "p", "is Ready", e2e.IsReady)})

	sendSIGHUP := func() {
		t.Helper()
		if err := unix.Kill(h.PID(), unix.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	waitLog := func(what string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the log has "+what, func() error {
			log, err := os.ReadFile(filepath.Join(h.Data, "trouped.log"))
			if err != nil || strings.Contains(string(log), what) {
				return err
			}
			return fmt.Errorf("it is missing")
		})
	}
	configure(append(base, "logLevel: debug", "limits: {reads: 1000}", "imageGC: {highPercent: 90}", "podCIDR: 10.99.0.0/16")...)
	sendSIGHUP()
	waitLog(`msg="needs restart" node=` + h.Name + ` key=podCIDR`)
	waitLog(`msg="configuration reloaded" node=` + h.Name + ` changed="logLevel imageGC.highPercent limits.reads"`)
	waitLog(`msg="resolvers reloaded"`)
	h.Troupe("get", "pods")
	waitLog("level=DEBUG") // the new level is in effect

	configure(append(base, "logLevel: loud", "limits: {reads: 0}")...)
	sendSIGHUP()
	waitLog(file + `:4: logLevel: \"loud\" is not one of debug, info, warn, error`)
	waitLog(file + `:5: limits.reads: 0 is not between 1 and 100000`)

	e2e.CheckUnchanged(t, "the configuration was reloaded", before, e2e.Identities([]corev1.Pod{*e2e.Pod(t, h, "p")}))
}
