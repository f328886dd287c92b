//go:build integration

package storage_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// staticVolume returns a PersistentVolume on m2 with its PVC.
func staticVolume(name, mode, source string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s, labels: {is: %[1]s}}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: by-hand
  volumeMode: %s
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [m2]}]}]}}
  %s
`, name, mode, source) + claim(name, "1Gi", "storageClassName: by-hand", "volumeMode: "+mode, "selector: {matchLabels: {is: "+name+"}}")
}

const csiDriver = `apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: by-hand}
provisioner: kubernetes.io/no-provisioner
volumeBindingMode: WaitForFirstConsumer
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: folders.troupe.test}
spec: {attachRequired: true, podInfoOnMount: true, volumeLifecycleModes: [Persistent, Ephemeral], tokenRequests: [{audience: vault}]}
---
apiVersion: v1
kind: Secret
metadata: {name: shelf, namespace: kube-system}
stringData: {word: sesame}
---
apiVersion: v1
kind: Pod
metadata: {name: driver}
spec:
  nodeName: m2
  containers:
  - name: c
    image: csi-driver:1
    args: [%[1]s]
    securityContext: {privileged: true}
    volumeMounts:
    - {name: registry, mountPath: %[1]s/plugins_registry}
    - {name: pods, mountPath: %[1]s/pods, mountPropagation: Bidirectional}
    - {name: volumes, mountPath: /volumes}
  volumes:
  - {name: registry, hostPath: {path: %[1]s/plugins_registry, type: Directory}}
  - {name: pods, hostPath: {path: %[1]s/pods}}
  - {name: volumes, emptyDir: {}}
`

// The volumes are on a worker node, because that has the fewest permissions. The test covers local, hostPath,
// block and CSI volumes. The test's CSI driver writes the parameters that it receives to the file "told" in each
// volume.
func TestStaticAndCSIVolumes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := e2e.StartCluster(t, 1, 1) // one server (m1) and one worker (m2)
	s, m2 := volumeHost{c.Hosts[0], t}, c.Hosts[1]
	m2.LoadImages("busybox", "csi-driver")
	image := filepath.Join(dir, "image")
	if err := os.WriteFile(image, []byte(strings.Repeat("blocks.\n", 512)), 0o600); err != nil {
		t.Fatal(err)
	}
	device := strings.TrimSpace(m2.Exec("losetup", "--find", "--show", image))
	defer m2.Exec("losetup", "--detach", device)
	// podWithVolume mounts its volume at /data. waitPodOutput takes the expected text, a pod and a script
	// (claims_test.go).
	s.apply(fmt.Sprintf(csiDriver, m2.KubeletDir()),
		staticVolume("local", "Filesystem", "local: {path: "+dir+"}"), podWithVolume("local", pvcSource("local")),
		staticVolume("path", "Filesystem", "hostPath: {path: "+dir+"/new}"), podWithVolume("path", pvcSource("path, readOnly: true")),
		staticVolume("block", "Block", "local: {path: "+device+"}"),
		strings.NewReplacer("volumeMounts", "volumeDevices", "mountPath", "devicePath").Replace(podWithVolume("block", pvcSource("block"))))
	s.waitPodOutput("kept", "local", "echo kept >/data/new/file && echo kept")
	s.waitPodOutput("kept", "path", "! touch /data/file && cat /data/file")
	s.waitPodOutput("blocks.", "block", "test -b /data && head -1 /data")
	s.expectFailure("no Troupe-managed volume", "volume", "backup", "local")

	// The driver reports this topology label when it registers.
	s.waitOutput("m2", "get", "nodes", "-l", "folders.troupe.test/shelf=top")
	s.apply(staticVolume("csi", "Filesystem", "csi: {driver: folders.troupe.test, volumeHandle: one, nodePublishSecretRef: {namespace: kube-system, name: shelf}}"),
		podWithVolume("csi", pvcSource("csi")), podWithVolume("inline", "csi: {driver: folders.troupe.test}", "nodeName: m2"))
	s.waitPodOutput("csi.storage.k8s.io/pod.name:inline", "inline", "cat /data/told")
	s.waitOutput("m2", "get", "volumeattachments")
	attachment := strings.TrimSpace(s.Troupe("get", "volumeattachments", "-o", "name"))
	s.Troupe("patch", attachment, "--subresource=status", // as the driver's attacher does
		"-p", `{"status": {"attached": true, "attachmentMetadata": {"lun": "7"}}}`)
	s.waitPodOutput("map[word:sesame] map[lun:7]", "csi", `grep '"vault":{"token"' /data/told`)

	s.waitOutput("attached", "history", attachment)

	m2.Kill()
	m2.Up()
	s.Troupe("delete", "pods", "inline", "local", "path")
	// The driver logs the ID of each volume that it unpublishes. Generated IDs of inline volumes begin with "csi-".
	if log := s.Troupe("logs", "driver"); strings.Contains(log, "unpublished: one") || !strings.Contains(log, "unpublished: csi-") {
		t.Errorf("want only the inline volume unpublished, but the driver logged:\n%s", log)
	}
	s.Troupe("delete", "pod", "csi")
	s.waitOutput("No resources", "get", "volumeattachments")
	// The remaining directory belongs to the pod block, which still uses its volume.
	if left, err := os.ReadDir(filepath.Join(m2.KubeletDir(), "pods")); len(left) != 1 || err != nil {
		t.Errorf("pod directories = %v (%v), want one", left, err)
	}
	m2.Kill() // so that the command must release the volume itself
	m2.Down("--purge", "--grace=1s")
	lab.Eventually(t, e2e.Timeout, "the purge releases the block volume", func() error {
		if held := m2.Exec("losetup", "--associated", device); held != "" {
			return fmt.Errorf("it is held by %s", held)
		}
		return nil
	})
	if _, err := os.Stat(filepath.Join(dir, "new/file")); err != nil {
		t.Error(err)
	}
}
