package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab"
)

// Kubernetes' sample of a device plugin offers two files, each as a mount and by CDI.
const devicePlugin = `apiVersion: v1
kind: Pod
metadata: {name: plugin}
spec:
  terminationGracePeriodSeconds: 2
  volumes: [{name: sockets, hostPath: {path: /var/lib/kubelet/device-plugins}}, {name: cdi, hostPath: {path: %s}}]
  containers:
  - name: c
    image: sample-device-plugin:1
    env: [{name: CDI_ENABLED, value: "yes"}]
    volumeMounts: [{name: sockets, mountPath: /var/lib/kubelet/device-plugins}, {name: cdi, mountPath: /var/run/cdi}]
`

// shell is a pod that runs a script; more are further fields of its container.
func shell(name, script, more string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {app: %[1]s}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: "troupe-test:1", command: [sh, -c, %q], %s}]
`, name, script+"; exec troupe-test serve", more)
}

// prints waits until a command prints something.
func prints(t *testing.T, h *lab.Host, want string, args ...string) {
	t.Helper()
	lab.Eventually(t, patience, fmt.Sprintf("%v prints %q", args, want), func() error {
		if out, said, _ := h.TryTroupe("", args...); !strings.Contains(out, want) {
			return fmt.Errorf("%s%s", out, said)
		}
		return nil
	})
}

func TestDevicesAndRuntimes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	t.Cleanup(func() { // the plugin names them
		os.Remove("/tmp/Dev-1")
		os.Remove("/tmp/Dev-2")
	})
	runtime, calls := filepath.Join(dir, "runtime"), filepath.Join(dir, "calls")
	if err := os.WriteFile(runtime, []byte("#!/bin/sh\necho \"$@\" >>"+calls+"\nexec runc \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	h := startWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--cdi-dirs", dir, "--runtimes", "noting=" + runtime}},
		"troupe-test", "sample-device-plugin")

	t.Run("each device is one pod's", func(t *testing.T) {
		h := h.For(t)
		user := func(name string) string {
			return shell(name, "echo has $(ls /tmp).", "resources: {limits: {example.com/resource: 1}}")
		}
		h.TroupeIn(fmt.Sprintf(devicePlugin, dir)+user("a"), "apply", "-f", "-")
		prints(t, h, "has CDI-Dev-1 Dev-1.", "logs", "a")
		h.End()
		h.Up()
		lab.Eventually(t, patience, "the plugin registers again", func() error {
			log, err := os.ReadFile(filepath.Join(h.Data, "trouped.log"))
			if n := strings.Count(string(log), "a device plugin has registered"); n < 2 {
				return fmt.Errorf("%d times, %v", n, err)
			}
			return nil
		})
		h.TroupeIn(user("b"), "apply", "-f", "-")
		prints(t, h, "has CDI-Dev-2 Dev-2.", "logs", "b")
		h.TroupeIn(user("c"), "apply", "-f", "-")
		prints(t, h, "lacks example.com/resource", "why", "pod/c")
		h.Troupe("delete", "pod", "a")
		prints(t, h, "has CDI-Dev-1 Dev-1.", "logs", "c")
	})
	t.Run("a class names what runs its pods", func(t *testing.T) {
		h := h.For(t)
		for _, handler := range []string{"noting", "absent"} {
			h.TroupeIn("{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: of-"+handler+"}, handler: "+handler+"}", "apply", "-f", "-")
			h.TroupeIn(pod(handler, "troupe-test", nil, "runtimeClassName: of-"+handler), "apply", "-f", "-")
		}
		p := waitPod(t, h, "noting", "is ready", isReady)
		if noted, err := os.ReadFile(calls); err != nil || !strings.Contains(string(noted), string(p.UID)) {
			t.Errorf("its runtime has noted %q, %v", noted, err)
		}
		prints(t, h, "--runtimes", "why", "pod/absent")
	})
}
