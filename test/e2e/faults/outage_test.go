//go:build integration

package faults_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// savingDeployment takes longer to exit than a force-deleted pod may, and then writes a file.
const savingDeployment = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      volumes: [{name: data, %[2]s}]
      containers:
      - name: c
        image: busybox
        imagePullPolicy: Never
        command: [sh, -c, 'trap "sleep 3; touch /data/$HOSTNAME; exit" TERM; sleep 86400 & wait']
        volumeMounts: [{name: data, mountPath: /data}]
      %[3]s
---
`

const localClaim = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: db}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
`

// While a worker is unreachable, only the pod that can run elsewhere is replaced. Evicting a pod with a local
// volume, a node selector or no controller would gain nothing, so those must be untouched. The replaced pod still
// gets its grace period when the worker returns.
func TestAnOutageStopsOnlyPodsThatCanMove(t *testing.T) {
	t.Parallel()
	// The cluster has one server and one worker. A node counts as unreachable after 8 s without a heartbeat.
	c, saved := e2e.StartDetectingCluster(t, 1, 1, "silence: 8s"), t.TempDir()
	server, worker := c.Hosts[0], c.Hosts[1]
	server.LoadImages("busybox")
	worker.LoadImages("busybox")
	server.Troupe("cordon", server.Name)
	server.TroupeIn(localClaim+
		fmt.Sprintf(savingDeployment, "movable", "hostPath: {path: "+saved+"}", "")+
		fmt.Sprintf(savingDeployment, "db", "persistentVolumeClaim: {claimName: db}", "")+
		fmt.Sprintf(savingDeployment, "pinned", "emptyDir: {}", "nodeSelector: {kubernetes.io/hostname: "+worker.Name+"}")+
		e2e.PodManifest("bare", "busybox", []string{"sleep", "86400"}), "apply", "-f", "-")
	immovable := func() map[string]e2e.Identity {
		bare := e2e.WaitPod(t, server, "bare", "is ready", e2e.IsReady)
		return e2e.Identities(slices.Concat(e2e.WaitReady(t, server, "db", 1), e2e.WaitReady(t, server, "pinned", 1), []corev1.Pod{*bare}))
	}
	before, movable := immovable(), e2e.WaitReady(t, server, "movable", 1)[0]
	server.Troupe("uncordon", server.Name)

	c.Net.Cut(worker)
	e2e.WaitDeleted(t, server, movable.Name)
	e2e.WaitReady(t, server, "movable", 1)
	c.Net.Heal()

	lab.Eventually(t, e2e.Timeout, "the replaced pod exits gracefully", func() error {
		_, err := os.Stat(filepath.Join(saved, movable.Name))
		return err
	})
	e2e.CheckUnchanged(t, "the outage", before, immovable())
}
