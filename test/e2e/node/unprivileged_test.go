//go:build integration

package node_test

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The pod is Guaranteed, so it requests an OOM score that a user namespace cannot set.
const unprivilegedWorkload = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, fsGroup: 2000}
  containers:
  - name: c
    image: troupe-test:1
    command: [sh, -c, 'echo "files $(ulimit -Sn) $(ulimit -Hn)." >/data/index.html; exec busybox httpd -f -h /data']
    resources: {limits: {cpu: 500m, memory: 64Mi}}
    volumeMounts: [{name: data, mountPath: /data}, {name: outer, mountPath: /outer, readOnly: true}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: outer, hostPath: {path: %s/bin}}]
`

// The node itself runs in a user namespace with 65,536 IDs, as in an unprivileged LXC container. Pods, volumes and
// Services must work. What cannot work there, volume size limits and the ID 70000, must be reported.
func TestPodsRunInAnUnprivilegedContainer(t *testing.T) {
	t.Parallel()
	h := lab.StartUnprivileged(t, "troupe-test")
	h.TroupeIn(fmt.Sprintf(unprivilegedWorkload, h.Options.Programs)+
		e2e.ShellPodManifest("client", "true", "securityContext: {privileged: true}")+
		e2e.ShellPodManifest("group", "true", "securityContext: {runAsGroup: 70000}")+
		e2e.ShellPodManifest("unmapped", "true", "securityContext: {runAsUser: 70000}"), "apply", "-f", "-")

	var inherited unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &inherited); err != nil {
		t.Fatal(err)
	}
	// Containers get 1,048,576 open files, or the inherited hard limit if that is lower.
	limits := fmt.Sprintf("files %d %[1]d.", min(inherited.Max, 1048576))
	e2e.WaitOutput(t, h, limits, "exec", "client", "--", "busybox", "wget", "-qO-", "http://web")
	if got := h.Troupe("exec", "web", "--", "sh", "-c", `echo "files $(ulimit -Sn) $(ulimit -Hn)."`); !strings.Contains(got, limits) {
		t.Errorf("an exec process has %q, want %q", got, limits)
	}
	e2e.WaitOutput(t, h, "VolumeSizesNotEnforced", "get", "events", "-A")
	e2e.WaitOutput(t, h, "user ID 70000 is not mapped", "describe", "pod", "unmapped")
	e2e.WaitOutput(t, h, "group ID 70000 is not mapped", "describe", "pod", "group")
}
