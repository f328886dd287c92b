//go:build integration && long

package storage_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const servedVolume = `apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: storage}
value: 1000000000
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: served.troupe.test}
spec: {attachRequired: true}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: served}
spec: {capacity: {storage: 32Mi}, accessModes: [ReadWriteOnce], csi: {driver: served.troupe.test, volumeHandle: one}}
`

// servingPods takes a node, its kubelet directory and the shared directory. Each lab host has another kubelet
// directory, which rules out a DaemonSet.
const servingPods = `---
apiVersion: v1
kind: Pod
metadata: {name: engine-%[1]s}
spec:
  nodeName: %[1]s
  priorityClassName: storage
  containers:
  - name: c
    image: served-disk:1
    args: [engine, %[2]s, %[1]s]
    securityContext: {privileged: true}
    volumeMounts: [{name: shared, mountPath: /shared}, {name: plugins, mountPath: %[2]s/plugins, mountPropagation: Bidirectional}]
  volumes: [{name: shared, hostPath: {path: %[3]s}}, {name: plugins, hostPath: {path: %[2]s/plugins, type: Directory}}]
---
apiVersion: v1
kind: Pod
metadata: {name: driver-%[1]s}
spec:
  nodeName: %[1]s
  priorityClassName: system-node-critical
  containers:
  - name: c
    image: served-disk:1
    args: [driver, %[2]s, %[1]s]
    securityContext: {privileged: true}
    volumeMounts:
    - {name: shared, mountPath: /shared}
    - {name: dev, mountPath: /dev}
    - {name: registry, mountPath: %[2]s/plugins_registry}
    - {name: plugins, mountPath: %[2]s/plugins, mountPropagation: Bidirectional}
    - {name: pods, mountPath: %[2]s/pods, mountPropagation: Bidirectional}
  volumes:
  - {name: shared, hostPath: {path: %[3]s}}
  - {name: dev, hostPath: {path: /dev}}
  - {name: registry, hostPath: {path: %[2]s/plugins_registry, type: Directory}}
  - {name: plugins, hostPath: {path: %[2]s/plugins}}
  - {name: pods, hostPath: {path: %[2]s/pods}}
`

// ledgerApp takes its preferred node and the shared directory. It never syncs, and acknowledges each entry outside the
// volume. It also counts its starts in an emptyDir.
const ledgerApp = `---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]}}
      containers:
      - name: c
        image: busybox:1.28
        command:
        - sh
        - -c
        - |
          add() { read entry </proc/sys/kernel/random/uuid; echo $entry >>/data/ledger && echo $entry >>/shared/acknowledged; }
          trap 'add; exit' TERM
          echo started >>/scratch/starts
          while add; do sleep 0.1; done
        volumeMounts: [{name: data, mountPath: /data, subPath: books}, {name: shared, mountPath: /shared}, {name: scratch, mountPath: /scratch}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: served}}, {name: shared, hostPath: {path: %s}}, {name: scratch, emptyDir: {}}]
`

// servedLedger is the pod ledger-0 on a volume of test/lab/images/served-disk.
type servedLedger struct {
	volumeHost        // a server
	dir        string // /shared in the pods
}

// startServedLedger installs the storage system on nodes, and starts the ledger on the first of them.
func startServedLedger(t *testing.T, dir string, server *lab.Host, nodes ...*lab.Host) servedLedger {
	t.Helper()
	l := servedLedger{volumeHost{server, t}, dir}
	l.Exec("mkfs.ext4", "-q", filepath.Join(dir, "image"), "32M")
	must.Succeed(t, os.WriteFile(filepath.Join(dir, "acknowledged"), nil, 0o644))
	l.apply(servedVolume, claim("served", "32Mi", `storageClassName: ""`, "volumeName: served"))
	for _, h := range nodes {
		h.LoadImages("busybox", "served-disk")
		l.apply(fmt.Sprintf(servingPods, h.Name, h.KubeletDir(), dir))
		l.waitOutput("served.troupe.test", "get", "csinode", h.Name, "-o", "yaml")
	}
	l.startAttacher()
	l.apply(fmt.Sprintf(ledgerApp, nodes[0].Name, dir))
	l.expectComplete(nodes[0])
	return l
}

// startAttacher confirms each VolumeAttachment, as a driver's controller does.
func (l servedLedger) startAttacher() {
	attachments := l.Client().StorageV1().VolumeAttachments()
	confirm := func(ctx context.Context) {
		list, err := attachments.List(ctx, metav1.ListOptions{})
		if err != nil {
			return // the server is down
		}
		for _, a := range list.Items {
			if !a.Status.Attached {
				a.Status.Attached = true
				_, _ = attachments.UpdateStatus(ctx, &a, metav1.UpdateOptions{}) // the next round retries
			}
		}
	}
	var running sync.WaitGroup
	l.t.Cleanup(running.Wait)
	running.Go(func() { wait.UntilWithContext(l.t.Context(), confirm, 300*time.Millisecond) })
}

func (l servedLedger) lines(file string) []string {
	l.t.Helper()
	text, err := os.ReadFile(filepath.Join(l.dir, file))
	must.Succeed(l.t, err)
	return strings.Fields(string(text))
}

// awaitEntries waits until n further entries are acknowledged, and returns all.
func (l servedLedger) awaitEntries(n int) (acknowledged []string) {
	l.t.Helper()
	before := len(l.lines("acknowledged"))
	lab.Eventually(l.t, e2e.Timeout, "the ledger accepts entries", func() error {
		if acknowledged = l.lines("acknowledged"); len(acknowledged) < before+n {
			return fmt.Errorf("%d of %d were acknowledged", len(acknowledged)-before, n)
		}
		return nil
	})
	return acknowledged
}

// expectComplete waits until the ledger works on h, and checks that it has every acknowledged entry.
func (l servedLedger) expectComplete(h *lab.Host) {
	l.t.Helper()
	acknowledged := l.awaitEntries(10)
	if p := e2e.WaitPod(l.t, l.Host, "ledger-0", "is ready", e2e.IsReady); p.Spec.NodeName != h.Name {
		l.t.Fatalf("the ledger runs on %s, want %s", p.Spec.NodeName, h.Name)
	}
	stored := strings.Fields(l.Troupe("exec", "ledger-0", "--", "cat", "/data/ledger"))
	if lost := sets.New(acknowledged...).Delete(stored...); len(lost) > 0 {
		l.t.Errorf("%d of %d acknowledged entries are lost", len(lost), len(acknowledged))
	}
}

// expectEvents checks what the storage system has done on h since the last call.
func (l servedLedger) expectEvents(h *lab.Host, want string) {
	l.t.Helper()
	if got := strings.Join(l.lines("events-"+h.Name), " "); got != want {
		l.t.Errorf("events on %s: %q, want %q", h.Name, got, want)
	}
	must.Succeed(l.t, os.Remove(filepath.Join(l.dir, "events-"+h.Name)))
}

func (l servedLedger) expectCleanFileSystem() {
	l.t.Helper()
	if strings.Contains(l.Exec("dumpe2fs", "-h", filepath.Join(l.dir, "image")), "needs_recovery") {
		l.t.Error("the file system was still mounted when its disk stopped")
	}
}
