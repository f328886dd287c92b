package controltest_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons"
	"github.com/troupe-sh/troupe/messages"
)

// These tests check the reasons that "troupe why" gives for volumes and backups. runWithDisks
// (persistentvolumes_test.go) starts a pod whose PVC has a built-in volume on node b, and addRepository puts a
// backup repository on a. w.annotate sets a troupe.sh/ annotation of the PVC, w.Silence makes a node unreachable,
// and w.expectWhy takes one text that must appear and one that must not.
//
// In the fake disks, backupError fails every backup, and hung keeps it from finishing. A backup that is scheduled every
// minute is overdue when it is 10 minutes late. The map given to runWithDisks holds StorageClass parameters, where
// copyTo names the node for a standby copy of the volume. A state backup is a backup of the cluster's API objects.

func reasonsOf(w *controltest.World) *reasons.Server {
	return reasons.New(reasons.Deps{Node: w.Agent.Node, Hub: w.Agent.Replica, Leader: func() string { return w.Agent.Node }, Actor: w.Agent.Why})
}

func (w *volumeWorld) claimReason() *messages.Reason {
	r, err := reasonsOf(w.World).GetReason(w.T.Context(), &messages.GetReason{Resource: api.Claims, Namespace: "default", Name: "data"})
	if err != nil {
		w.T.Fatal(err)
	}
	return r
}

// expectBackup checks that the reason, the status and the source of the metrics agree on a code.
func (w *volumeWorld) expectBackup(code string) {
	w.T.Helper()
	w.Advance(3 * time.Second)
	r, h := w.claimReason(), persistentvolumes.HealthOfClaims(w.Agent.Replica(), time.Now())[0].Backup
	if r.Code != code || w.status().Trouble != strings.TrimPrefix(code, "OK") || h.Failing != (code == "BackupFailed") || h.Overdue != (code == "BackupOverdue") {
		w.T.Fatalf("want %s, got %v with status %q and health %+v", code, r, w.status().Trouble, h)
	}
}

func TestBackupProblemsBeginAndEnd(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.annotate("backup-schedule", "@daily") // without a repository
		w.expectBackup("BackupFailed")
		w.addRepository()
		w.expectBackup("OK")

		w.locked(func() { w.backupError = errors.New("access denied") })
		w.request(persistent.Request{Verb: persistent.BackUp})
		w.Fail("control/controllers/persistentvolumes/" + w.volume.Name)
		w.expectBackup("BackupFailed")
		w.locked(func() { w.backupError = nil })
		w.request(persistent.Request{Verb: persistent.BackUp})
		w.expectBackup("OK")

		w.Advance(12 * time.Minute)
		w.locked(func() { w.hung = true })
		w.annotate("backup-schedule", "@every 1m")
		w.expectBackup("OK") // a new schedule is not overdue
		w.Advance(12 * time.Minute)
		w.expectBackup("BackupOverdue")
		w.locked(func() { w.hung = false })
		w.expectBackup("OK")

		w.locked(func() { w.backupError = errors.New("access denied") })
		w.Advance(2 * time.Minute)
		w.expectBackup("BackupFailed")
		w.annotate("backup-schedule", "never")
		w.expectBackup("OK")
	})
}

// Backups fail for lack of a repository. That must not be given as the cause of an unrelated problem.
func TestBackupFailureIsNoCauseOfAnOutage(t *testing.T) {
	runWithDisks(t, map[string]string{"backupSchedule": "@every 1s"}, func(w *volumeWorld) {
		w.request(persistent.Request{Verb: persistent.BackUp})
		w.expectBackup("BackupFailed")
		controltest.Update(w.World, api.Key{Resource: "nodes", Name: "b"}, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		pod := func() api.Key { return api.KeyOf(controltest.List[*corev1.Pod](w.World, "pods", "")[0]) }
		w.Commit(command.Change{Op: command.Delete, Key: pod()})
		w.Advance(5 * time.Second)
		if text := w.Why(pod()); !strings.Contains(text, "Pending") || strings.Contains(text, "backup") {
			t.Errorf("got %s, want Pending without mention of the backup", text)
		}
		w.Silence("b")
		w.Advance(2 * time.Minute)
		if r := w.claimReason(); r.Code != "VolumeNodeLost" || len(r.Causes) != 1 || r.Causes[0].Name != "b" {
			t.Errorf("got %v, want VolumeNodeLost with node b as the only cause", r)
		}
	})
}

// Whichever of its three nodes fails, the PVC must appear in exactly one problem, that of the failed node.
func TestLostNodeIsTheOnlyProblemOfAVolume(t *testing.T) {
	for role, node := range map[string]string{"repository": "a", "volume": "b", "standby": "c"} {
		runWithDisks(t, map[string]string{"backupSchedule": "@every 30s", "copySchedule": "@every 30s", "copyTo": "c"}, func(w *volumeWorld) {
			w.addRepository()
			w.Advance(time.Minute)
			w.Silence(node)
			w.Advance(3 * time.Minute)
			report, err := reasonsOf(w.World).Problems(w.T.Context(), nil)
			var objects []string
			for _, p := range report.Problems {
				for _, key := range append(p.Affected, p.Object) {
					if key == claimKey {
						objects = append(objects, p.Object.Name)
					}
				}
			}
			if err != nil || strings.Join(objects, " ") != node {
				t.Errorf("without the node of the %s: %+v, %v", role, report, err)
			}
		})
	}
}

func TestStateBackupProblems(t *testing.T) {
	m := &diskNodes{hung: true}
	controltest.RunWith(t, actors.ControlDeps{Disks: m.disks, StateBackups: persistentvolumes.StateBackups{Interval: time.Minute}}, func(w *controltest.World) {
		expect := func(after time.Duration, code, text string) {
			t.Helper()
			w.Advance(after)
			r, err := reasonsOf(w).GetReason(w.T.Context(), &messages.GetReason{Name: problem.Cluster.Name})
			for _, c := range append(r.GetCauses(), r.GetNotes()...) {
				if c.Name == "state backup" && c.Code == code && strings.Contains(c.Text, text) {
					return
				}
			}
			t.Errorf("want %s with %q, got %v, %v", code, text, r, err)
		}
		expect(time.Second, "OK", "is not configured")
		w.Create(repository("default", "leader:/backups"))
		expect(time.Minute, "OK", "no backup has succeeded")
		expect(10*time.Minute, "StateBackupOverdue", "no backup has succeeded")
		m.locked(func() { m.hung, m.backupError = false, errors.New("access denied") })
		expect(5*time.Second, "StateBackupFailed", "access denied")
		m.locked(func() { m.backupError = nil })
		expect(time.Minute, "OK", "the last successful backup")
	})
}

func TestStateBackupReportsARemovedNodeBeforeTheNextBackup(t *testing.T) {
	for _, c := range []struct {
		location           string
		readOnly, reported bool
	}{
		{location: "removed:/backups", reported: true},
		{location: "removed:/backups", readOnly: true}, // a rehearsed recovery
		{location: "leader:/backups"},                  // without a Node
		{location: "member:/backups"},
		{location: "s3:https://s3.example/bucket"},
	} {
		m := &diskNodes{}
		controltest.RunWith(t, actors.ControlDeps{Disks: m.disks, StateBackups: persistentvolumes.StateBackups{Interval: time.Hour}}, func(w *controltest.World) {
			member := &corev1.Node{}
			member.Name = "member"
			w.Create(member)
			secret := repository("default", c.location)
			persistent.SetRepositoryStatus(secret, persistent.RepositoryStatus{StateBackedUp: time.Now(), ReadOnly: c.readOnly})
			w.Create(secret)
			w.Advance(time.Second)
			r, err := reasonsOf(w).GetReason(w.T.Context(), &messages.GetReason{Name: problem.Cluster.Name})
			reported := slices.ContainsFunc(r.GetCauses(), func(cause *messages.Reason) bool { return cause.Code == "StateBackupFailed" })
			if err != nil || reported != c.reported {
				t.Errorf("%+v: got %v, %v", c, r, err)
			}
			leader := &corev1.Node{}
			leader.Name = "leader"
			w.Create(leader) // the metrics do not know which node leads
			health := persistentvolumes.StateBackups{Interval: time.Hour}.Health(w.Journal.Hub(), time.Now())
			if failing := health != nil && health.Failing; failing != c.reported {
				t.Errorf("%+v: the metrics report %+v", c, health)
			}
		})
	}
}

func TestLostVolumeWithoutARecordedBackupSuggestsARestore(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.Silence("b")
		w.Advance(2 * time.Minute)
		w.expectWhy("troupe volume restore -n default data --to NODE", "--missing")
		w.Commit(command.Change{Op: command.Delete, Key: api.Key{Resource: "nodes", Name: "b"}})
		w.Advance(2 * time.Minute)
		w.expectWhy("troupe volume restore --missing", "--to NODE")
	})
}
