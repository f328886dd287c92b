//go:build integration && long

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const thinClaim = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {troupe.sh/thin: "true"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`

const dumpWriter = `apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, "dd if=/dev/zero of=/data/dump bs=1M count=200 conv=fsync && exec sleep 1000000"]
    volumeMounts: [{name: data, mountPath: /data}]
`

func TestATenantFreesAFullDiskWithoutAPod(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, 768)
	h := e2e.StartWith(t, lab.Options{DataDir: filepath.Join(disk, "data")}, "busybox")
	ann := filepath.Join(t.TempDir(), "ann")
	h.Troupe("credential", "create", "--user", "ann", ann)
	h.Troupe("create", "rolebinding", "ann", "--clusterrole", "edit", "--user", "ann")
	h.Troupe("create", "clusterrole", "nodes", "--verb", "get,list", "--resource", "nodes")
	h.Troupe("create", "clusterrolebinding", "nodes", "--clusterrole", "nodes", "--user", "ann")
	h.TroupeIn(thinClaim+"---\n"+dumpWriter, "apply", "-f", "-")
	e2e.WaitOutput(t, h, "200+0 records out", "logs", "writer")
	h.Troupe("delete", "pod", "writer")
	small := strings.NewReplacer("name: data", "name: kept", "claimName: data", "claimName: kept", "count=200", "count=1")
	h.TroupeIn(small.Replace(thinClaim+"---\n"+dumpWriter), "apply", "-f", "-")
	e2e.WaitOutput(t, h, "1+0 records out", "logs", "writer")
	h.Troupe("delete", "pod/writer", "pvc/kept")
	await := func(want string, args ...string) (out string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%v prints %q", args, want), func() error {
			var stderr string
			if out, stderr, _ = h.TryTroupe("", args...); !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
				return fmt.Errorf("got %s%s", out, stderr)
			}
			return nil
		})
		return out
	}
	diskPressure := []string{"get", "node", h.Name, "-o", `jsonpath={.status.conditions[?(@.type=="DiskPressure")].status}`}

	fill(t, filepath.Join(disk, "big"), 0)
	await("True", diskPressure...)
	if out := await("troupe volume rm-files -n default data", "why", "node", h.Name); strings.Contains(out, "logs take") {
		t.Errorf("a few kilobytes of logs are named as a consumer: %s", out)
	}
	await("troupe volume rm-files -n default data", "--credential", ann, "why", "pvc", "data")
	if out := await("its data disk", "--credential", ann, "why", "node", h.Name); strings.Contains(out, "PVC") {
		t.Errorf("a tenant sees the node's volumes: %s", out)
	}
	await("dump", "--credential", ann, "volume", "du", "data")
	h.Troupe("--credential", ann, "volume", "rm-files", "data", "dump")
	await("False", diskPressure...)
	h.Troupe("volume", "undelete", "kept")
	await("dump", "volume", "du", "kept")

	volume := strings.TrimSpace(h.Troupe("get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}"))
	if _, _, code := h.TryTroupe("", "volume", "rm-orphan", h.Name+"/"+volume); code == 0 {
		t.Fatal("rm-orphan deleted the data of a PVC")
	}
	if _, stderr, code := h.TryTroupe("", "delete", "pvc", "--all", "--warnings-as-errors"); code != 0 || !strings.Contains(stderr, "troupe delete pv "+volume) {
		t.Errorf("deleting the PVC: exit code %d, %q; want 0 and a note about kept data", code, stderr)
	}
	h.Troupe("patch", "pv", volume, "-p", `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
	h.Troupe("delete", "pv", volume)
	await("Orphaned", "volume", "ls")
	h.Troupe("volume", "rm-orphan", h.Name+"/"+volume)
	if out := h.Troupe("volume", "ls"); strings.Contains(out, "Orphaned") {
		t.Errorf("the orphaned data is still there: %s", out)
	}
}

func TestWhyNamesKeptDataOnADedicatedDisk(t *testing.T) {
	t.Parallel()
	disk, data := smallDisk(t, 768), lab.NewDisk(t).Dir
	volumes := filepath.Join(data, "data", "volumes")
	must.Succeed(t, os.MkdirAll(volumes, 0o700))
	must.Succeed(t, unix.Mount(disk, volumes, "", unix.MS_BIND, ""))
	t.Cleanup(func() { _ = unix.Unmount(volumes, unix.MNT_DETACH) })
	h := e2e.StartWith(t, lab.Options{DataDir: filepath.Dir(volumes)}, "busybox")
	h.TroupeIn(thinClaim+"---\n"+dumpWriter, "apply", "-f", "-")
	e2e.WaitOutput(t, h, "200+0 records out", "logs", "writer")
	h.Troupe("delete", "pod/writer", "pvc/data")
	fill(t, filepath.Join(disk, "big"), 0)
	lab.Eventually(t, e2e.Timeout, "why names the kept data", func() error {
		if out, stderr, _ := h.TryTroupe("", "why", "node", h.Name); !strings.Contains(strings.Join(strings.Fields(out), " "), "as kept data") {
			return fmt.Errorf("got %s%s", out, stderr)
		}
		return nil
	})
}
