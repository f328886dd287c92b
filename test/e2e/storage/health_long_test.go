//go:build integration && long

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

// Each subtest causes a problem with a volume. The diagnosis of "troupe why" must report it, and stop reporting it
// after the repair. keeperClaim is the PVC that the pod keeper-0 mounts at /data. It has 32Mi. waitOutput takes the
// expected text and a troupe command, and waitPodOutput the text, a pod and a script (claims_test.go).
func TestVolumeHealth(t *testing.T) {
	t.Parallel()
	backups, hostDir := filepath.Join(t.TempDir(), "backups"), filepath.Join(t.TempDir(), "volume")
	s := volumeHost{e2e.StartWith(t, lab.Options{}, "busybox"), t}
	s.apply(keeperStatefulSet(1), claim("unused", "16Mi"))
	e2e.WaitReady(t, s.Host, "keeper", 1)
	s.Kill() // a new agent must find the mounts
	s.Up()
	s.subtest("full", volumeHost.reportsFull)
	s.subtest("backups", func(s volumeHost) { s.reportsBackups(backups) })
	s.subtest("permissions", func(s volumeHost) {
		s.apply(fmt.Sprintf("---\n{apiVersion: v1, kind: PersistentVolume, metadata: {name: host}, spec: {storageClassName: manual, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: %s, type: DirectoryOrCreate}}}\n", hostDir))
		s.apply(claim("host", "1Gi", "storageClassName: manual"), podWithVolume("denied", pvcSource("host"), "securityContext: {runAsUser: 1000, fsGroup: 1000}"))
		s.waitPodOutput("Permission denied", "denied", "touch /data/file; true")
		s.waitOutput("user 1000 has no permission", "why", "pod", "denied")
		s.Exec("chown", "1000", hostDir)
		s.waitOutputLacks("permission", "why")
	})
	s.subtest("a file system error", func(s volumeHost) {
		root := filepath.Dir(s.waitVolumeStatus(keeperClaim, "Bound").Path)
		device := strings.TrimSpace(s.Exec("findmnt", "-fno", "SOURCE", "--mountpoint", root))
		if !strings.HasPrefix(device, "/dev/loop") {
			s.t.Fatalf("the volume is on %s, not on a loop device of its own", device)
		}
		s.Exec("sh", "-c", "echo test >/sys/fs/ext4/"+filepath.Base(device)+"/trigger_fs_error")
		s.waitPodOutput("Read-only", "keeper-0", "touch /data/file; true")
		s.waitOutput("remounted read-only", "why", "pod", "keeper-0")
		s.Troupe("delete", "pod", "keeper-0")
		s.waitPodOutput("written", "keeper-0", "touch /data/file && echo written")
		s.waitOutputLacks(keeperClaim, "why")
	})
}

// waitOutputLacks returns once the output of a command lacks a text.
func (s volumeHost) waitOutputLacks(text string, args ...string) {
	s.t.Helper()
	lab.Eventually(s.t, e2e.Timeout, fmt.Sprintf("troupe %s omits %q", strings.Join(args, " "), text), func() error {
		if out := s.Troupe(args...); strings.Contains(out, text) {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
}

// reportsFull exhausts the volume's space with 40 MB, and then its inodes with 3000 files: it has one for each 16 KiB.
func (s volumeHost) reportsFull() {
	s.waitPodOutput("No space left", "keeper-0", "dd if=/dev/zero of=/data/full bs=4k count=10000 2>&1; true")
	for _, object := range [][]string{{"pvc", keeperClaim}, {"pod", "keeper-0"}, {"statefulset", "keeper"}, nil} {
		args := append([]string{"why"}, object...)
		s.waitOutput("PVC "+keeperClaim+" is full", args...)
		s.t.Log(s.Troupe(args...))
	}
	s.waitOutput("(100%)", "volume", "ls")
	s.waitPodOutput("No space left", "keeper-0", "rm /data/full; seq 3000 | sed s,^,/data/f, | xargs touch 2>&1 | tail -1")
	s.waitOutput("inodes, so no file", "why")
	s.waitPodOutput("removed", "keeper-0", "rm /data/f* && echo removed")
	s.waitOutputLacks("keeper", "why")
	s.waitOutputLacks("unused", "why")
}

func (s volumeHost) reportsBackups(dir string) {
	const labels = `{namespace="default",persistentvolumeclaim="` + keeperClaim + `"} `
	metric := func(line string) { s.waitOutput(line, "get", "--raw", "/metrics") }
	s.Troupe("annotate", "pvc", keeperClaim, "troupe.sh/backup-schedule=@every 24h")
	s.waitOutput(`repository "default" does not exist`, "why")
	metric("troupe_volume_backup_last_success_timestamp_seconds" + labels + "0")
	s.Troupe("volume", "repository", "default", dir)
	s.waitOutputLacks("keeper", "why")
	metric("troupe_state_backup_failing 0")
	s.waitOutputLacks("troupe_state_backup_last_success_timestamp_seconds 0", "get", "--raw", "/metrics")

	// Without the repository's directory, backups fail. That is a problem of the PVC, and not of its workload.
	if err := os.Rename(dir, dir+".away"); err != nil {
		s.t.Fatal(err)
	}
	// The empty text accepts any error message.
	s.expectFailure("", "volume", "backup", keeperClaim)
	metric("troupe_volume_backup_failing" + labels + "1")
	s.t.Log(s.Troupe("why", "pvc", keeperClaim))
	s.waitOutputLacks("backup", "why", "statefulset", "keeper")
	if err := os.Rename(dir+".away", dir); err != nil {
		s.t.Fatal(err)
	}
	s.Troupe("volume", "backup", keeperClaim)
	metric("troupe_volume_backup_failing" + labels + "0")
	s.waitOutputLacks("keeper", "why")

	s.Troupe("annotate", "pvc", keeperClaim, "troupe.sh/copy-schedule=@every 1m") // there is no other node
	// A standby copy without a usable node is overdue immediately, whatever its schedule.
	metric("troupe_volume_standby_overdue" + labels + "1")
	s.Troupe("annotate", "pvc", keeperClaim, "troupe.sh/copy-schedule-")
}
