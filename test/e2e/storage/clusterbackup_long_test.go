//go:build integration && long

package storage_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const volumeOfAbsentDriver = `---
apiVersion: v1
kind: PersistentVolume
metadata: {name: external}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 16Mi}, csi: {driver: disks.example.com, volumeHandle: one}}
`

// expectStderr runs a command, checks its exit code and parts of its standard error, and returns its standard output.
func (s volumeHost) expectStderr(command string, wantCode int, parts ...string) string {
	s.t.Helper()
	out, stderr, code := s.TryTroupe("", strings.Fields(command)...)
	s.t.Logf("troupe %s\n%s%s", command, stderr, out)
	if code != wantCode {
		s.t.Fatalf("the exit code is %d, want %d", code, wantCode)
	}
	for _, part := range parts {
		if !strings.Contains(stderr, part) {
			s.t.Errorf("the standard error lacks %q", part)
		}
	}
	return out
}

func countKinds(backups []*messages.Backup) string {
	byScheduled := map[bool]int{}
	for _, b := range backups {
		byScheduled[b.Scheduled]++
	}
	return fmt.Sprintf("%d scheduled, %d requested", byScheduled[true], byScheduled[false])
}

// The commands run on the follower m2, which also has the repository.
func TestClusterBackup(t *testing.T) {
	t.Parallel()
	repository := t.TempDir() // outlasts the agent, which maintains it
	c := e2e.StartCluster(t, 2, 1)
	s, worker := volumeHost{c.Hosts[1], t}, volumeHost{c.Hosts[2], t}
	s.LoadImages("busybox")
	s.expectStderr("backup", 1, "nothing was backed up", `repository "default" does not exist`)
	s.apply(keeperStatefulSet(2), volumeOfAbsentDriver, claim("external", "16Mi", `storageClassName: ""`), claim("unused", "16Mi"))
	e2e.WaitReady(t, s.Host, "keeper", 2)
	s.waitOutput("Bound", "get", "pvc", "external")
	s.Troupe("volume", "repository", "default", repository)
	s.Troupe("annotate", "pvc", "data-keeper-0", "troupe.sh/backup-schedule=@every 10s", "troupe.sh/backup-keep=1")
	s.Troupe("annotate", "pvc", "data-keeper-1", "troupe.sh/backup-schedule=never")
	s.waitOutput("schedule", "volume", "backups", "data-keeper-0")

	out := s.expectStderr("backup", 0, "backing up default/data-keeper-0", "backing up the cluster state",
		"PVC default/data-keeper-1 is left out", "PVC default/unused is left out", "CSI driver disks.example.com")
	if lines := strings.Split(strings.TrimSpace(out), "\n"); len(lines) != 2 || !strings.Contains(lines[1], "of the cluster state") {
		t.Error("want one result line for the PVC, and then one for the state")
	}

	t.Log("a failure stops no other backup, and a worker node needs a kubeconfig, as a laptop does")
	worker.expectStderr("backup", 1, "nothing was backed up")
	s.Troupe("exec", "keeper-1", "--", "touch", "/data/busy")
	worker.expectStderr("backup --all-volumes --keep 1 --kubeconfig "+e2e.Kubeconfig(t, s.Host), 1, "the backup lacks PVC default/data-keeper-1:")
	client := e2e.DialSDK(t, s.Host)
	states, err := client.StateBackups(t.Context(), "default")
	must.Succeed(t, err)
	volumes, err := client.VolumeBackups(t.Context(), "default", "data-keeper-0", "")
	must.Succeed(t, err)
	for what, backups := range map[string][]*messages.Backup{"state": states, "PVC": volumes.Items} {
		if got, want := countKinds(backups), "1 scheduled, 1 requested"; got != want {
			t.Errorf("the backups of the %s: %s, want %s", what, got, want)
		}
		for _, b := range backups {
			if strings.Contains(out, b.Id) {
				t.Errorf("the first run's backup of the %s has not expired", what)
			}
		}
	}

	s.Troupe("scale", "statefulset", "keeper", "--replicas=1")
	s.Troupe("delete", "pvc", "data-keeper-1")
	s.waitOutput("Released", "get", "pv")
	s.expectStderr("backup --all-volumes", 0, "the kept data of deleted or replaced volumes (1) is left out")
}

func TestARepositoryOfAnyNameProtectsEveryPVC(t *testing.T) {
	t.Parallel()
	repository, elsewhere := t.TempDir(), t.TempDir() // outlast the agent, which maintains them
	s := volumeHost{e2e.StartWith(t, lab.Options{}, "busybox"), t}
	s.apply(keeperStatefulSet(2))
	e2e.WaitReady(t, s.Host, "keeper", 2)
	s.Troupe("exec", "keeper-1", "--", "sh", "-c", "echo orders >/data/table")
	out := s.expectStderr("volume repository usb "+repository, 0)
	words, lines := strings.Fields(out), strings.Split(strings.TrimSpace(out), "\n")
	key := s.Troupe("get", "secret", "-n", "kube-system", "troupe-backup-usb", "-o", "go-template={{.data.key | base64decode}}")
	if strings.Count(out, "daily at") != 2 || !strings.Contains(lines[len(lines)-2], "That is about") || words[len(words)-1] != key {
		t.Error("want both PVCs, their total size, and then the key")
	}

	t.Log("an interrupted run names what it has not saved")
	s.Troupe("annotate", "--overwrite", "pod", "keeper-1", "troupe.sh/before-backup=until test -e /data/seen; do sleep 1; done")
	command := s.TroupeCommand(t.Context(), "backup")
	terminal := e2e.StartTerminal(t, command)
	terminal.Expect("backing up default/data-keeper-1")
	must.Succeed(t, command.Process.Signal(os.Interrupt))
	terminal.Expect("interrupted, and lacks PVC default/data-keeper-1, the cluster state:")
	s.Troupe("exec", "keeper-1", "--", "touch", "/data/seen")
	lab.Eventually(t, e2e.Timeout, "the interrupted backup has ended", func() error {
		if out := s.Troupe("volume", "ls"); strings.Contains(out, "BackingUp") {
			return errors.New(out)
		}
		return nil
	})

	s.expectStderr("backup", 0)
	s.Troupe("exec", "keeper-1", "--", "rm", "/data/table")
	s.Troupe("volume", "restore", "data-keeper-1")
	s.waitPodOutput("orders", "keeper-1", "cat /data/table")
	s.Troupe("volume", "restore", "copy", "--of", "default/data-keeper-1")

	s.Troupe("volume", "repository", "usb", elsewhere)
	if out := s.Troupe("volume", "ls"); strings.Contains(out, " ago") {
		t.Errorf("the new location has no backups, but:\n%s", out)
	}
}

func TestBackupsAndRestoresShowProgress(t *testing.T) {
	t.Parallel()
	repository := t.TempDir() // outlasts the agent, which maintains it
	s := volumeHost{e2e.StartWith(t, lab.Options{Flags: []string{"--snapshot-interval=0s"}}, "busybox"), t}
	s.apply(keeperStatefulSet(1))
	s.waitPodOutput("written", "keeper-0", "head -c 8000000 /dev/urandom >/data/file && echo written")
	s.Troupe("volume", "repository", "default", repository)

	t.Log("the hook holds the backup until the terminal has shown its bytes")
	s.Troupe("annotate", "--overwrite", "pod", "keeper-0", "troupe.sh/before-backup=until test -e /data/seen; do sleep 1; done")
	terminal := e2e.StartTerminal(t, s.TroupeCommand(t.Context(), "volume", "backup", "data-keeper-0"))
	terminal.Expect("\rbacking up default/data-keeper-0: ")
	terminal.Expect(" of 8.0 MB")
	s.Troupe("exec", "keeper-0", "--", "touch", "/data/seen")
	terminal.Expect("is written and read back")
	terminal.ExpectSuccess()

	s.expectStderr("backup", 0, "backing up default/data-keeper-0", "backing up the cluster state")
	s.expectStderr("volume restore data-keeper-0", 0, "restoring default/data-keeper-0")
	file := filepath.Join(t.TempDir(), "snapshot")
	s.expectStderr("snapshot save "+file, 0, "saving the cluster state")
	s.expectStderr("snapshot restore "+file, 0, "restoring the cluster state")
	states, err := e2e.DialSDK(t, s.Host).StateBackups(t.Context(), "default")
	if err != nil || len(states) != 1 {
		t.Fatalf("state backups: %v, %v; want only the requested one", states, err)
	}
	s.expectStderr("snapshot restore-from default --backup "+states[0].Id, 0, "fetching the cluster state", "restoring the cluster images", "restoring the cluster state")
}

func TestClusterBackupObeysSnapshotsRepository(t *testing.T) {
	t.Parallel()
	repository := t.TempDir() // outlasts the agent, which maintains it
	s := volumeHost{e2e.StartWith(t, lab.Options{Flags: []string{"--snapshot-repository=none"}}), t}
	s.Troupe("volume", "repository", "default", repository)
	s.expectStderr("backup", 1, "nothing was backed up", "name a repository with --to")
	s.waitOutput("to repository default", "backup", "--to", "default")

	s.Kill()
	s.Options.Flags = []string{"--snapshot-repository=state"}
	s.Up()
	s.Troupe("volume", "repository", "state", t.TempDir())
	s.waitOutput("to repository state", "backup")
}
