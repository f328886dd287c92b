//go:build integration && kernel

package node_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

const denyTmp = `profile troupe-test-deny-tmp flags=(attach_disconnected) {
  file,
  signal,
  deny /tmp/** w,
}
`

// TestAppArmorConfinesContainers needs a kernel with AppArmor: "make kernel" runs it.
func TestAppArmorConfinesContainers(t *testing.T) {
	h := e2e.Start(t, "busybox")
	file := filepath.Join(h.Dir, "profile")
	if err := os.WriteFile(file, []byte(denyTmp), 0o600); err != nil {
		t.Fatal(err)
	}
	h.Exec("/sbin/apparmor_parser", "--skip-cache", "--replace", file)
	defer h.Exec("/sbin/apparmor_parser", "--remove", file)

	for _, c := range []struct{ name, context, profile, allowed, denied string }{
		{"default", "capabilities: {add: [SYS_ADMIN]}", "troupe-default (enforce)", "touch /tmp/file", "mount -t tmpfs none /tmp"},
		{"unconfined", "capabilities: {add: [SYS_ADMIN]}, appArmorProfile: {type: Unconfined}", "unconfined", "mount -t tmpfs none /tmp", ""},
		{"privileged", "privileged: true", "unconfined", "mount -t tmpfs none /tmp", ""},
		{"local", "appArmorProfile: {type: Localhost, localhostProfile: troupe-test-deny-tmp}", "troupe-test-deny-tmp (enforce)", "touch /file", "touch /tmp/file"},
	} {
		h.TroupeIn(`{apiVersion: v1, kind: Pod, metadata: {name: `+c.name+`}, spec: {terminationGracePeriodSeconds: 0,
  containers: [{name: c, image: busybox, command: [sleep, "3600"], securityContext: {`+c.context+`}}]}}`, "apply", "-f", "-")
		e2e.WaitPod(t, h, c.name, "runs", e2e.InPhase(corev1.PodRunning))
		for _, process := range []string{"1", "self"} { // the container's command, and exec
			got := strings.TrimSpace(h.Troupe("exec", c.name, "--", "cat", "/proc/"+process+"/attr/current"))
			if got == "runc (unconfined)" { // AppArmor 4 gives runc a profile without restrictions, which its children inherit
				got = "unconfined"
			}
			if got != c.profile {
				t.Errorf("%s: process %s has the profile %q, want %q", c.name, process, got, c.profile)
			}
		}
		h.Troupe("exec", c.name, "--", "sh", "-c", c.allowed)
		if c.denied == "" {
			continue
		}
		if _, stderr, _ := h.TryTroupe("", "exec", c.name, "--", "sh", "-c", c.denied); !strings.Contains(strings.ToLower(stderr), "permission denied") {
			t.Errorf("%s: %q was not denied: %s", c.name, c.denied, stderr)
		}
	}
}
