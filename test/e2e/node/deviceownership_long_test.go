//go:build integration && long

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const blockVolumeUser = `apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 1Mi}
  accessModes: [ReadWriteOnce]
  volumeMode: Block
  local: {path: %s}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: disk}
spec: {storageClassName: "", volumeName: disk, volumeMode: Block, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  terminationGracePeriodSeconds: 0
  securityContext: {runAsUser: 1000, runAsGroup: 2000}
  volumes: [{name: disk, persistentVolumeClaim: {claimName: disk}}]
  containers:
  - name: c
    image: busybox:1.28
    command: [sh, -c, "echo data >/dev/data && echo written; stat -c owner=%%u:%%g /dev/data; sleep 600"]
    volumeDevices: [{name: disk, devicePath: /dev/data}]
`

func TestAContainersUserOwnsItsBlockVolume(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Flags: []string{"--device-ownership-from-security-context"}}, "busybox")
	file := filepath.Join(h.Dir, "disk")
	must.Succeed(t, os.WriteFile(file, make([]byte, 1<<20), 0o600))
	device := strings.TrimSpace(h.Exec("losetup", "--find", "--show", file))
	t.Cleanup(func() { h.Exec("losetup", "--detach", device) }) // takes effect when the last user closes it
	h.TroupeIn(fmt.Sprintf(blockVolumeUser, device), "apply", "-f", "-")
	e2e.WaitOutput(t, h, "written\nowner=1000:2000", "logs", "writer")
}
