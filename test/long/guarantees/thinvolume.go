package guarantees

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/test/e2e"
)

// thinWriterScript writes files that each need new space on the host. Once a file is synced, the script records its
// checksum outside the node's disk.
const thinWriterScript = `content() { yes $file | head -c 65536; }
while sleep 0.2; do
	read file </proc/sys/kernel/random/uuid
	sum=$(content | md5sum)
	content | dd of=/data/$file bs=65536 conv=fsync 2>/dev/null && echo "${sum%% *}  /data/$file" >>/synced/checksums
done`

const thinWriterObjects = `
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: thin}
provisioner: troupe.sh/local
volumeBindingMode: WaitForFirstConsumer
parameters: {thin: "true", keepDeleted: 0s}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: thin}
spec: {storageClassName: thin, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: thin}
spec:
  selector: {matchLabels: {app: thin}}
  template:
    metadata: {labels: {app: thin}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {kubernetes.io/hostname: %s}
      containers:
      - name: writer
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, %q]
        volumeMounts: [{name: data, mountPath: /data}, {name: synced, mountPath: /synced}]
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: thin}}
      - {name: synced, hostPath: {path: %q}}
`

// thinWriter is a pod that keeps writing to a volume without reserved space.
type thinWriter struct {
	*cluster
	manifest  string
	checksums string // the file with a line for each synced file
}

func (c *cluster) startThinWriter(n *node) thinWriter {
	c.logf("write to a thin volume on %s", n)
	dir := c.t.TempDir()
	w := thinWriter{c, fmt.Sprintf(thinWriterObjects, n.Name, thinWriterScript, dir), filepath.Join(dir, "checksums")}
	c.apply(w.manifest)
	w.awaitProgress("the thin volume accepts writes")
	return w
}

func (w thinWriter) syncedFiles() int {
	lines, _ := os.ReadFile(w.checksums) // it is missing before the first write
	return bytes.Count(lines, []byte("\n"))
}

func (w thinWriter) awaitProgress(what string) {
	w.t.Helper()
	want := w.syncedFiles() + 3
	w.eventually(what, func() error {
		if got := w.syncedFiles(); got < want {
			return fmt.Errorf("%d files are synced, want %d", got, want)
		}
		return nil
	})
}

// checkAndRemove checks that the volume works again by itself, and that it has every synced file.
func (w thinWriter) checkAndRemove() {
	w.awaitProgress("guarantee 5: the thin volume accepts writes again")
	w.awaitMembers()
	server := w.nodes[0].Host
	// A new pod mounts the volume again, so the page cache cannot hide a lost write.
	w.troupe("delete", "pod", "thin-0")
	e2e.WaitReady(w.t, server, "thin", 1)
	const listDamaged = "md5sum -c /synced/checksums | sed '/: OK$/d'"
	if out, stderr, code := server.TryTroupe("", "exec", "thin-0", "--", "sh", "-o", "pipefail", "-c", listDamaged); code != 0 {
		w.t.Errorf("guarantee 1: the thin volume has lost synced files: %s%s", out, stderr)
	}
	server.TroupeIn(w.manifest, "delete", "-f", "-")
}
