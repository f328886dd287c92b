//go:build integration

package storage_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/backupkey"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// claim is a PersistentVolumeClaim's manifest; more are fields of its spec.
func claim(name, size string, more ...string) string {
	return fmt.Sprintf("---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: %s}\nspec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}, %s}\n",
		name, size, strings.Join(more, ", "))
}

// podWithVolume is a pod with a volume at /data; more are lines of its spec.
func podWithVolume(name, volume string, more ...string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: %[1]s}}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: "busybox:1.28", args: [sleep, "3600"], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, %s}]
  %s
`, name, volume, strings.Join(more, "\n  "))
}

func pvcSource(name string) string { return "persistentVolumeClaim: {claimName: " + name + "}" }

// keeperStatefulSet is a StatefulSet whose pods have a PVC of 32Mi at /data. Its backup hooks create /data/hooks
// for the duration of a backup, and fail while /data/busy exists.
func keeperStatefulSet(replicas int) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: StatefulSet
metadata: {name: keeper}
spec:
  replicas: %d
  selector: {matchLabels: {app: keeper}}
  template:
    metadata:
      labels: {app: keeper}
      annotations: {troupe.sh/before-backup: 'test ! -e /data/busy && echo before >/data/hooks', troupe.sh/after-backup: '["rm", "-f", "/data/hooks"]'}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 1000, fsGroup: 2000}
      containers: [{name: c, image: "busybox:1.28", args: [sleep, "3600"], volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}]
`, replicas)
}

// volumeHost is a host with helpers for volume tests.
type volumeHost struct {
	*lab.Host
	t *testing.T
}

func (s volumeHost) subtest(name string, f func(volumeHost)) {
	s.t.Run(name, func(t *testing.T) { f(volumeHost{s.For(t), t}) })
}

func (s volumeHost) apply(manifests ...string) {
	s.t.Helper()
	s.TroupeIn(strings.Join(manifests, ""), "apply", "-f", "-")
}

// waitOutput waits until a command prints want, ignoring line breaks.
func (s volumeHost) waitOutput(want string, args ...string) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, fmt.Sprintf("troupe %s prints %q", strings.Join(args, " "), want), func() error {
		if out, stderr, code := s.TryTroupe("", args...); code != 0 || !strings.Contains(strings.Join(strings.Fields(out+stderr), " "), want) {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("%s%s", out, stderr)
		}
		return nil
	})
}

// waitPodOutput returns once a script in a pod prints a text.
func (s volumeHost) waitPodOutput(want, pod, script string) {
	s.t.Helper()
	s.waitOutput(want, "exec", pod, "--", "sh", "-c", script)
}

func (s volumeHost) expectFailure(want string, args ...string) {
	s.t.Helper()
	if out, stderr, code := s.TryTroupe("", args...); code == 0 || !strings.Contains(stderr, want) {
		s.t.Errorf("troupe %s: exit code %d, %s%s; want %q", strings.Join(args, " "), code, out, stderr, want)
	}
}

// listedVolume is a line of "troupe volume ls".
type listedVolume struct {
	Claim, Status, Volume, Node, Path, CopyOn string
	Used                                      int64
	Available                                 *int64 // nil if the size is not enforced
	Pods                                      []string
	BackedUp, Copied, KeptUntil               time.Time
}

// waitVolume waits until a PVC's row satisfies f, and returns it.
func (s volumeHost) waitVolume(name, what string, f func(listedVolume) bool) (found listedVolume) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, name+" "+what, func() error {
		var list struct{ Items []listedVolume }
		out, stderr, _ := s.TryTroupe("", "volume", "ls", "-o", "json")
		err := json.Unmarshal([]byte(out), &list)
		i := slices.IndexFunc(list.Items, func(v listedVolume) bool { return v.Claim == name && f(v) })
		if err != nil || i < 0 {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("%s%s", out, stderr)
		}
		found = list.Items[i]
		return nil
	})
	return found
}

func (s volumeHost) waitVolumeStatus(name, status string) listedVolume {
	s.t.Helper()
	return s.waitVolume(name, "is "+status, func(v listedVolume) bool { return v.Status == status })
}

// waitDiskRemoved waits until a disk is deleted from its node.
func (s volumeHost) waitDiskRemoved(v listedVolume) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, "the disk of "+v.Claim+" is deleted", func() error {
		if left, err := os.ReadDir(filepath.Join(v.Path, "../..")); !os.IsNotExist(err) {
			return fmt.Errorf("it has %v", left)
		}
		return nil
	})
}

// TestLocalVolumesOnOneNode covers the built-in provisioner. Each of three pods first writes its name to its PVC,
// so that the subtests can recognize the data.
func TestLocalVolumesOnOneNode(t *testing.T) {
	t.Parallel()
	backups := t.TempDir()
	s := volumeHost{e2e.StartWith(t, lab.Options{}, "busybox"), t}
	s.apply(keeperStatefulSet(3))
	for _, p := range e2e.WaitReady(t, s.Host, "keeper", 3) {
		s.waitPodOutput("1000 2000", p.Name, `test -z "$(ls -A /data)" && hostname >/data/name; stat -c '%u %g' /data/name`)
	}
	s.subtest("a full volume affects no other, and can be expanded", volumeHost.checkFullAndExpanded)
	s.subtest("backups", func(s volumeHost) { s.checkBackups(backups) })
	s.subtest("deleted and undeleted", volumeHost.checkUndelete)
	s.subtest("a subPath can be a file from an init container", func(s volumeHost) {
		s.apply(claim("settings", "16Mi"), strings.Replace(podWithVolume("set", pvcSource("settings"),
			`initContainers: [{name: i, image: "busybox:1.28", args: [sh, -c, "echo made >/all/file"], volumeMounts: [{name: data, mountPath: /all}]}]`),
			"mountPath: /data", "mountPath: /data, subPath: file", 1))
		s.waitPodOutput("made", "set", "cat /data")
	})
	s.subtest("PVCs that cannot be provisioned", volumeHost.checkUnprovisionable)
	s.subtest("a purge is confirmed, and a reboot loses nothing", func(s volumeHost) {
		s.expectFailure("default/data-keeper-1 (32Mi)", "down", "--purge", "--data-dir", s.Data, "--run-dir", s.Run)
		s.waitPodOutput("keeper-1", "keeper-1", "cat /data/name")
		s.Reboot()
		s.Up()
		s.waitPodOutput("keeper-1", "keeper-1", "cat /data/name")
	})
	s.subtest("a reinstalled node keeps its volumes", volumeHost.checkReinstall)
}

// checkReinstall purges the node except for its volumes, and restores a snapshot. A volume that is newer than the
// snapshot has no PVC then, and must be adopted.
func (s volumeHost) checkReinstall() {
	saved, key := filepath.Join(s.t.TempDir(), "snapshot"), filepath.Join(s.t.TempDir(), "seal.key")
	s.Troupe("snapshot", "save", saved)
	s.Exec("cp", filepath.Join(s.Data, "seal.key"), key)
	s.apply(claim("later", "16Mi"), podWithVolume("later", pvcSource("later")))
	s.waitPodOutput("kept", "later", "echo kept | tee /data/file")
	s.waitOutput("except the volumes in "+s.Data, "down", "--purge", "--keep-volumes", "--grace=1s", "--data-dir", s.Data, "--run-dir", s.Run)
	if left, err := os.ReadDir(s.Data); err != nil || len(left) != 1 {
		s.t.Errorf("a purge has left %v, %v", left, err)
	}
	s.Up()
	s.LoadImages("busybox")
	s.Troupe("snapshot", "restore", saved, "--seal-key", key)
	s.waitPodOutput("keeper-1", "keeper-1", "cat /data/name")
	s.waitOutput("troupe volume adopt -n default later", "volume", "ls")
	s.Troupe("volume", "adopt", "-n", "default", "later")
	s.apply(podWithVolume("later", pvcSource("later")))
	s.waitPodOutput("kept", "later", "cat /data/file")

	s.Down("--purge", "--keep-volumes", "--grace=1s")
	s.Down("--purge", "--delete-volumes")
	if left, _ := os.ReadDir(s.Data); len(left) > 0 {
		s.t.Errorf("a second purge has left %v", left)
	}
}

func (s volumeHost) checkFullAndExpanded() {
	s.waitPodOutput("No space left", "keeper-0", "dd if=/dev/zero of=/data/full bs=1M count=40 2>&1; sync /data/full")
	s.waitPodOutput("written", "keeper-1", "dd if=/dev/urandom of=/data/some bs=1M count=4 && echo written")
	// The file system's own overhead takes a part of the 32Mi.
	s.waitVolume("data-keeper-0", "is full", func(v listedVolume) bool { return v.Used > 24<<20 && slices.Equal(v.Pods, []string{"keeper-0"}) })
	s.waitOutput(`kubelet_volume_stats_used_bytes{namespace="default",persistentvolumeclaim="data-keeper-0"}`, "get", "--raw", "/metrics")

	s.Troupe("patch", "pvc", "data-keeper-0", "-p", `{"spec": {"resources": {"requests": {"storage": "80Mi"}}}}`)
	// The volume grows online or, if the agent lacks CAP_SYS_RESOURCE, with the next pod.
	s.waitOutput("taken", "get", "pvc", "data-keeper-0", "-o",
		`go-template={{if eq .status.capacity.storage "80Mi"}}taken{{else}}{{range .status.conditions}}{{if ne .type "Unused"}}taken{{end}}{{end}}{{end}}`)
	s.Troupe("delete", "pod", "keeper-0")
	s.waitOutput("80Mi.", "get", "pvc", "data-keeper-0", "-o", `jsonpath={.status.capacity.storage}{.status.conditions[?(@.type!="Unused")]}.`)
	s.waitPodOutput("keeper-0", "keeper-0", "dd if=/dev/zero of=/data/full bs=1M count=60 && cat /data/name")
}

func (s volumeHost) checkBackups(dir string) {
	const name, pod = "data-keeper-1", "keeper-1"
	s.expectFailure("troupe volume repository default", "volume", "backup", name)
	s.expectFailure("s3:https://HOST/BUCKET", "volume", "repository", "default", "s3://bucket")
	// The last word of the output is the backup repository's encryption key.
	words := strings.Fields(s.Troupe("volume", "repository", "default", dir))
	s.expectFailure("has no backup of PVC default/"+name, "volume", "restore", name)
	s.t.Log(s.Troupe("volume", "backup", name))
	s.waitOutput(words[len(words)-1], "volume", "repository", "default", "--show-key")
	s.waitOutput(backupkey.Derive(words[len(words)-1], "default/"+name), "volume", "repository", "default", "--show-key", "--of", name)
	s.waitPodOutput("spoilt", pod, "test ! -e /data/hooks && touch /data/busy && echo spoilt | tee /data/name")
	s.expectFailure("troupe.sh/before-backup in container c", "volume", "backup", name)

	s.t.Log(s.Troupe("volume", "restore", name))
	// The restored volume has /data/hooks, which shows that the backup was taken between the two hooks.
	s.waitPodOutput("keeper-1 before", pod, "cat /data/name /data/hooks")
	// The data that the restore replaced is kept as a deleted volume.
	s.waitVolumeStatus(name, "Deleted")
	s.expectFailure("--as", "volume", "undelete", name)
	s.Troupe("volume", "undelete", name, "--as", "before")
	s.apply(podWithVolume("before", pvcSource("before")), podWithVolume("restored", pvcSource("restored")))
	s.waitPodOutput("spoilt", "before", "cat /data/name")
	s.expectFailure("has no controller", "volume", "restore", "before", "--of", name)

	// As in a new cluster. The key file has a byte order mark and CRLF, as from a Windows editor.
	key := filepath.Join(s.t.TempDir(), "key.txt")
	if err := os.WriteFile(key, []byte("\xef\xbb\xbf"+words[len(words)-1]+"\r\n"), 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.expectFailure("another key", "volume", "repository", "guessed", dir)
	s.Troupe("volume", "repository", "old", dir, "--key-file", key)
	s.Troupe("volume", "restore", "restored", "--of", name, "--from", "old")
	s.waitPodOutput("keeper-1", "restored", "cat /data/name")

	s.expectFailure("troupe.sh/backup-schedule", "annotate", "pvc", name, "troupe.sh/backup-schedule=nightly")
	s.Troupe("annotate", "pvc", name, "troupe.sh/backup-schedule=@every 2s", "troupe.sh/backup-to=nowhere")
	s.waitOutput(`cannot be backed up: backup repository "nowhere" does not exist`, "why")
	s.waitVolumeStatus(name, "BackupFailed")
	s.Troupe("annotate", "pvc", name, "troupe.sh/backup-to-")
	s.waitOutput("schedule", "volume", "backups", name)
	s.Troupe("annotate", "pvc", name, "troupe.sh/backup-schedule-")
}

// checkUndelete checks that a deleted PVC's data is kept for a week, and an ephemeral volume's is not.
func (s volumeHost) checkUndelete() {
	const name = "data-keeper-2"
	s.Troupe("delete", "pvc", name, "--wait=false")
	s.waitOutput("while pod keeper-2 uses it", "why", "pvc", name)
	s.apply(keeperStatefulSet(2))
	if v := s.waitVolumeStatus(name, "Deleted"); time.Until(v.KeptUntil).Round(24*time.Hour) != 7*24*time.Hour {
		s.t.Errorf("the volume is kept until %s, want 7 days from now", v.KeptUntil)
	}
	s.Troupe("volume", "undelete", name)
	s.apply(keeperStatefulSet(3))
	s.waitPodOutput("keeper-2", "keeper-2", "cat /data/name")

	s.apply(podWithVolume("brief", "ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}"))
	e2e.WaitPod(s.t, s.Host, "brief", "runs", e2e.InPhase(corev1.PodRunning))
	v := s.waitVolumeStatus("brief-data", "Bound")
	s.Troupe("delete", "pod", "brief")
	s.waitDiskRemoved(v)
	s.Troupe("wait", "--for=delete", "pv", v.Volume, "--timeout=3m")
}

func (s volumeHost) checkUnprovisionable() {
	s.apply(claim("huge", "15Ti"), podWithVolume("huge", pvcSource("huge")), claim("raw", "1Gi", "volumeMode: Block"), claim("classless", "1Gi", "storageClassName: gp3"))
	s.waitOutput("are left for volumes", "why", "pod", "huge")
	s.waitOutput("spec.volumeMode", "why", "pvc", "raw")
	s.waitOutput(`no StorageClass "gp3"`, "why", "pvc", "classless")
	s.expectFailure("troupe why pvc raw", "volume", "backup", "raw")
	s.expectFailure(`node "elsewhere" does not exist`, "volume", "move", "data-keeper-0", "--to", "elsewhere")
	s.Troupe("delete", "pod/huge", "pvc/huge")
}
