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

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// claim is a PersistentVolumeClaim's manifest; more are fields of its spec.
func claim(name, size string, more ...string) string {
	return fmt.Sprintf("---\napiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: %s}\nspec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}, %s}\n",
		name, size, strings.Join(more, ", "))
}

// mounting is a pod with a volume at /data; more are lines of its spec.
func mounting(name, volume string, more ...string) string {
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

func claiming(name string) string { return "persistentVolumeClaim: {claimName: " + name + "}" }

// keepers is a StatefulSet whose pods have a claim at /data.
func keepers(replicas int) string {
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

// stores is a host with helpers for volume tests.
type stores struct {
	*lab.Host
	t *testing.T
}

func (s stores) part(name string, f func(stores)) {
	s.t.Run(name, func(t *testing.T) { f(stores{s.For(t), t}) })
}

func (s stores) apply(manifests ...string) {
	s.t.Helper()
	s.TroupeIn(strings.Join(manifests, ""), "apply", "-f", "-")
}

// says waits until a command prints want, ignoring line breaks.
func (s stores) says(want string, args ...string) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, fmt.Sprintf("troupe %s says %q", strings.Join(args, " "), want), func() error {
		if out, said, code := s.TryTroupe("", args...); code != 0 || !strings.Contains(strings.Join(strings.Fields(out+said), " "), want) {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("%s%s", out, said)
		}
		return nil
	})
}

// finds returns once a script in a pod prints a text.
func (s stores) finds(want, pod, script string) {
	s.t.Helper()
	s.says(want, "exec", pod, "--", "sh", "-c", script)
}

func (s stores) refuses(want string, args ...string) {
	s.t.Helper()
	if out, said, code := s.TryTroupe("", args...); code == 0 || !strings.Contains(said, want) {
		s.t.Errorf("troupe %s: exit code %d, %s%s; want %q", strings.Join(args, " "), code, out, said, want)
	}
}

// listedVolume is a line of "troupe volume ls".
type listedVolume struct {
	Claim, Status, Volume, Node, Path, CopyOn string
	Used                                      int64
	Pods                                      []string
	BackedUp, Copied, KeptUntil               time.Time
}

// listed waits until a PVC's row satisfies f, and returns it.
func (s stores) listed(name, what string, f func(listedVolume) bool) (found listedVolume) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, name+" "+what, func() error {
		var list struct{ Items []listedVolume }
		out, said, _ := s.TryTroupe("", "volume", "ls", "-o", "json")
		err := json.Unmarshal([]byte(out), &list)
		i := slices.IndexFunc(list.Items, func(v listedVolume) bool { return v.Claim == name && f(v) })
		if err != nil || i < 0 {
			time.Sleep(200 * time.Millisecond)
			return fmt.Errorf("%s%s", out, said)
		}
		found = list.Items[i]
		return nil
	})
	return found
}

func (s stores) is(name, status string) listedVolume {
	s.t.Helper()
	return s.listed(name, "is "+status, func(v listedVolume) bool { return v.Status == status })
}

// removed waits until a disk is deleted from its node.
func (s stores) removed(v listedVolume) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, "the disk of "+v.Claim+" goes", func() error {
		if left, err := os.ReadDir(filepath.Join(v.Path, "../..")); !os.IsNotExist(err) {
			return fmt.Errorf("it has %v", left)
		}
		return nil
	})
}

func TestClaimsOnOneMachine(t *testing.T) {
	t.Parallel()
	backups := t.TempDir()
	s := stores{e2e.StartWith(t, lab.Options{}, "busybox"), t}
	s.apply(keepers(3))
	for _, p := range e2e.WaitReady(t, s.Host, "keeper", 3) {
		s.finds("1000 2000", p.Name, `test -z "$(ls -A /data)" && hostname >/data/name; stat -c '%u %g' /data/name`)
	}
	s.part("a full one harms no other, and grows", stores.fullAndGrown)
	s.part("backups", func(s stores) { s.backedUp(backups) })
	s.part("deleted and undeleted", stores.undeleted)
	s.part("a subPath is what an init container has made", func(s stores) {
		s.apply(claim("settings", "16Mi"), strings.Replace(mounting("set", claiming("settings"),
			`initContainers: [{name: i, image: "busybox:1.28", args: [sh, -c, "echo made >/all/file"], volumeMounts: [{name: data, mountPath: /all}]}]`),
			"mountPath: /data", "mountPath: /data, subPath: file", 1))
		s.finds("made", "set", "cat /data")
	})
	s.part("what gets no volume", stores.unprovided)
	s.part("a purge is confirmed, and a reboot loses nothing", func(s stores) {
		s.refuses("default/data-keeper-1 (32Mi)", "down", "--purge", "--data-dir", s.Data, "--run-dir", s.Run)
		s.finds("keeper-1", "keeper-1", "cat /data/name")
		s.Reboot()
		s.Up()
		s.finds("keeper-1", "keeper-1", "cat /data/name")
	})
	s.part("a machine that begins anew keeps its volumes", stores.begunAnew)
}

func (s stores) begunAnew() {
	saved, key := filepath.Join(s.t.TempDir(), "snapshot"), filepath.Join(s.t.TempDir(), "seal.key")
	s.Troupe("snapshot", "save", saved)
	s.Exec("cp", filepath.Join(s.Data, "seal.key"), key)
	s.apply(claim("later", "16Mi"), mounting("later", claiming("later")))
	s.finds("kept", "later", "echo kept | tee /data/file")
	s.says("except the volumes in "+s.Data, "down", "--purge", "--keep-volumes", "--grace=1s", "--data-dir", s.Data, "--run-dir", s.Run)
	if left, err := os.ReadDir(s.Data); err != nil || len(left) != 1 {
		s.t.Errorf("a purge has left %v, %v", left, err)
	}
	s.Up()
	s.LoadImages("busybox")
	s.Troupe("snapshot", "restore", saved, "--seal-key", key)
	s.finds("keeper-1", "keeper-1", "cat /data/name")
	s.says("troupe volume adopt -n default later", "volume", "ls")
	s.Troupe("volume", "adopt", "-n", "default", "later")
	s.apply(mounting("later", claiming("later")))
	s.finds("kept", "later", "cat /data/file")
}

func (s stores) fullAndGrown() {
	s.finds("No space left", "keeper-0", "dd if=/dev/zero of=/data/full bs=1M count=40 2>&1; sync /data/full")
	s.finds("written", "keeper-1", "dd if=/dev/urandom of=/data/some bs=1M count=4 && echo written")
	s.listed("data-keeper-0", "is full", func(v listedVolume) bool { return v.Used > 24<<20 && slices.Equal(v.Pods, []string{"keeper-0"}) })
	s.says(`kubelet_volume_stats_used_bytes{namespace="default",persistentvolumeclaim="data-keeper-0"}`, "get", "--raw", "/metrics")

	s.Troupe("patch", "pvc", "data-keeper-0", "-p", `{"spec": {"resources": {"requests": {"storage": "80Mi"}}}}`)
	// The volume grows online or, if the agent lacks CAP_SYS_RESOURCE, with the next pod.
	s.says("taken", "get", "pvc", "data-keeper-0", "-o",
		`go-template={{if eq .status.capacity.storage "80Mi"}}taken{{else}}{{range .status.conditions}}{{if ne .type "Unused"}}taken{{end}}{{end}}{{end}}`)
	s.Troupe("delete", "pod", "keeper-0")
	s.says("80Mi.", "get", "pvc", "data-keeper-0", "-o", `jsonpath={.status.capacity.storage}{.status.conditions[?(@.type!="Unused")]}.`)
	s.finds("keeper-0", "keeper-0", "dd if=/dev/zero of=/data/full bs=1M count=60 && cat /data/name")
}

func (s stores) backedUp(dir string) {
	const name, pod = "data-keeper-1", "keeper-1"
	s.refuses("troupe volume repository default", "volume", "backup", name)
	s.refuses("s3:https://HOST/BUCKET", "volume", "repository", "default", "s3://bucket")
	words := strings.Fields(s.Troupe("volume", "repository", "default", dir))
	s.refuses("has no backup of PVC default/"+name, "volume", "restore", name)
	s.t.Log(s.Troupe("volume", "backup", name))
	s.finds("spoilt", pod, "test ! -e /data/hooks && touch /data/busy && echo spoilt | tee /data/name")
	s.refuses("troupe.sh/before-backup in container c", "volume", "backup", name)

	s.t.Log(s.Troupe("volume", "restore", name))
	s.finds("keeper-1 before", pod, "cat /data/name /data/hooks")
	s.is(name, "Deleted")
	s.refuses("--as", "volume", "undelete", name)
	s.Troupe("volume", "undelete", name, "--as", "before")
	s.apply(mounting("before", claiming("before")), mounting("anew", claiming("anew")))
	s.finds("spoilt", "before", "cat /data/name")
	s.refuses("has no controller", "volume", "restore", "before", "--of", name)

	// As in a new cluster. The key file has a byte order mark and CRLF, as from a Windows editor.
	key := filepath.Join(s.t.TempDir(), "key.txt")
	if err := os.WriteFile(key, []byte("\xef\xbb\xbf"+words[len(words)-1]+"\r\n"), 0o600); err != nil {
		s.t.Fatal(err)
	}
	s.refuses("another key", "volume", "repository", "guessed", dir)
	s.Troupe("volume", "repository", "old", dir, "--key-file", key)
	s.Troupe("volume", "restore", "anew", "--of", name, "--from", "old")
	s.finds("keeper-1", "anew", "cat /data/name")

	s.refuses("troupe.sh/backup-schedule", "annotate", "pvc", name, "troupe.sh/backup-schedule=nightly")
	s.Troupe("annotate", "pvc", name, "troupe.sh/backup-schedule=@every 2s", "troupe.sh/backup-to=nowhere")
	s.says(`cannot be backed up: backup repository "nowhere" does not exist`, "why")
	s.is(name, "BackupFailed")
	s.Troupe("annotate", "pvc", name, "troupe.sh/backup-to-")
	s.says("schedule", "volume", "backups", name)
	s.Troupe("annotate", "pvc", name, "troupe.sh/backup-schedule-")
}

func (s stores) undeleted() {
	const name = "data-keeper-2"
	s.Troupe("delete", "pvc", name, "--wait=false")
	s.says("while pod keeper-2 uses it", "why", "pvc", name)
	s.apply(keepers(2))
	if v := s.is(name, "Deleted"); time.Until(v.KeptUntil).Round(24*time.Hour) != 7*24*time.Hour {
		s.t.Errorf("it is kept until %s", v.KeptUntil)
	}
	s.Troupe("volume", "undelete", name)
	s.apply(keepers(3))
	s.finds("keeper-2", "keeper-2", "cat /data/name")

	s.apply(mounting("brief", "ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}"))
	e2e.WaitPod(s.t, s.Host, "brief", "runs", e2e.InPhase(corev1.PodRunning))
	v := s.is("brief-data", "Bound")
	s.Troupe("delete", "pod", "brief")
	s.removed(v)
	s.Troupe("wait", "--for=delete", "pv", v.Volume, "--timeout=3m")
}

func (s stores) unprovided() {
	s.apply(claim("huge", "15Ti"), mounting("huge", claiming("huge")), claim("raw", "1Gi", "volumeMode: Block"), claim("classless", "1Gi", "storageClassName: gp3"))
	s.says("are left for volumes", "why", "pod", "huge")
	s.says("spec.volumeMode", "why", "pvc", "raw")
	s.says(`no StorageClass "gp3"`, "why", "pvc", "classless")
	s.refuses("troupe why pvc raw", "volume", "backup", "raw")
	s.refuses(`node "elsewhere" does not exist`, "volume", "move", "data-keeper-0", "--to", "elsewhere")
	s.Troupe("delete", "pod/huge", "pvc/huge")
}
