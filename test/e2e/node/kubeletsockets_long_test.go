//go:build integration && long

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// kubeletDirUsers mount the whole kubelet directory: a device plugin as KubeVirt's does, and a reader as Multus does.
const kubeletDirUsers = `apiVersion: v1
kind: Pod
metadata: {name: plugin}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: kubelet, hostPath: {path: %[1]s}}]
  containers:
  - name: c
    image: sample-device-plugin:1
    securityContext: {privileged: true}
    volumeMounts: [{name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}]
---
apiVersion: v1
kind: Pod
metadata: {name: reader}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: kubelet, hostPath: {path: %[1]s/}}]
  containers:
  - name: c
    image: busybox:1.28
    command: [sleep, "600"]
    volumeMounts: [{name: kubelet, mountPath: /host, readOnly: true}]
`

func TestAMountOfTheKubeletDirectoryShowsTheSockets(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{}, "busybox", "sample-device-plugin")
	countMounts := func() int {
		mounts, err := mountinfo.GetMounts(func(m *mountinfo.Info) (skip, stop bool) { return filepath.Dir(m.Mountpoint) != h.KubeletDir(), false })
		if err != nil {
			t.Fatal(err)
		}
		return len(mounts)
	}
	checkSockets := func() {
		e2e.WaitPod(t, h, "reader", "ready", e2e.IsReady)
		e2e.WaitOutput(t, h, "both", "exec", "reader", "--", "sh", "-c", "test -S /host/device-plugins/kubelet.sock -a -S /host/pod-resources/kubelet.sock && echo both")
		e2e.WaitOutput(t, h, `"example.com/resource":"2"`, "get", "node", h.Name, "-o", "jsonpath={.status.allocatable}")
	}
	pods := fmt.Sprintf(kubeletDirUsers, h.KubeletDir())
	h.TroupeIn(pods, "apply", "-f", "-")
	checkSockets()
	first := countMounts()

	h.End() // the next agent creates new sockets, which the running pods must see
	h.Up()
	checkSockets()
	h.TroupeIn(pods, "replace", "--force", "-f", "-")
	checkSockets()
	if got := countMounts(); got != first {
		t.Errorf("the kubelet directory has %d mounts after the pods were replaced, want %d as before", got, first)
	}

	h.Down()
	for _, name := range []string{"device-plugins", "pod-resources"} {
		if _, err := os.Lstat(filepath.Join(h.KubeletDir(), name)); err == nil {
			t.Errorf("troupe down has left %s in the kubelet directory", name)
		}
	}
}
