//go:build integration

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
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

func TestDevicesAndRuntimes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	t.Cleanup(func() { // the plugin names them
		os.Remove("/tmp/Dev-1")
		os.Remove("/tmp/Dev-2")
	})
	// The runtime handler "noting" logs its arguments and then runs runc.
	runtime, calls := filepath.Join(dir, "runtime"), filepath.Join(dir, "calls")
	if err := os.WriteFile(runtime, []byte("#!/bin/sh\necho \"$@\" >>"+calls+"\nexec runc \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Flags: []string{"--cdi-dirs", dir, "--runtimes", "noting=" + runtime}},
		"troupe-test", "sample-device-plugin")

	// The plugin offers Dev-1 and Dev-2 as example.com/resource. A pod sees its device twice in /tmp, as Dev-N and
	// CDI-Dev-N. The allocation must survive an agent restart.
	t.Run("each device is allocated to one pod", func(t *testing.T) {
		h := h.For(t)
		devicePod := func(name string) string {
			return e2e.ShellPodManifest(name, "echo has $(ls /tmp).", "resources: {limits: {example.com/resource: 1}}")
		}
		h.TroupeIn(fmt.Sprintf(devicePlugin, dir)+devicePod("a"), "apply", "-f", "-")
		e2e.WaitOutput(t, h, "has CDI-Dev-1 Dev-1.", "logs", "a")
		h.End()
		h.Up()
		lab.Eventually(t, e2e.Timeout, "the plugin registers again", func() error {
			log, err := os.ReadFile(filepath.Join(h.Data, "trouped.log"))
			if n := strings.Count(string(log), "device plugin registered"); n < 2 {
				return fmt.Errorf("%d times, %v", n, err)
			}
			return nil
		})
		h.TroupeIn(devicePod("b"), "apply", "-f", "-")
		e2e.WaitOutput(t, h, "has CDI-Dev-2 Dev-2.", "logs", "b")
		// The pod-resources API must report Dev-1 for the pod a, and both devices as allocatable.
		checkPodResources(t, h, "a", "Dev-1", "Dev-1", "Dev-2")
		h.TroupeIn(devicePod("c"), "apply", "-f", "-")
		e2e.WaitOutput(t, h, "lacks example.com/resource", "why", "pod/c")
		h.Troupe("delete", "pod", "a")
		e2e.WaitOutput(t, h, "has CDI-Dev-1 Dev-1.", "logs", "c")
	})
	t.Run("a RuntimeClass selects the runtime", func(t *testing.T) {
		h := h.For(t)
		for _, handler := range []string{"noting", "absent"} {
			h.TroupeIn("{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: of-"+handler+"}, handler: "+handler+"}", "apply", "-f", "-")
			h.TroupeIn(e2e.PodManifest(handler, "troupe-test", nil, "runtimeClassName: of-"+handler), "apply", "-f", "-")
		}
		p := e2e.WaitPod(t, h, "noting", "is ready", e2e.IsReady)
		if logged, err := os.ReadFile(calls); err != nil || !strings.Contains(string(logged), string(p.UID)) {
			t.Errorf("the runtime's calls lack the pod's UID: %q, %v", logged, err)
		}
		e2e.WaitOutput(t, h, "--runtimes", "why", "pod/absent")
	})
}
