package controltest_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
)

// runWithDisks (persistentvolumes_test.go) starts the nodes a, b and c with fake disks, and a pod whose PVC has a
// built-in volume on b. w.Silence makes a node unreachable.
//
// The PVC is default/data. w.status() is the volume's location and state, and its Trouble is the reason of a lasting
// failure. A request without a Repository uses the one named default. w.locked gives access to the fake disks
// (persistentvolumes_machines_test.go).

// repository returns the Secret that configures a backup repository, at NODE:/PATH or in S3.
func repository(name, location string) *corev1.Secret {
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: persistent.RepositoryPrefix + name},
		Data:       map[string][]byte{persistent.Key: []byte("key"), persistent.Location: []byte(location)},
	}
}

// request returns the error of a request, after letting the pods stop for it.
func (w *volumeWorld) request(r persistent.Request) string {
	w.updateVolume(func(v *corev1.PersistentVolume) { r.ID = v.ResourceVersion; persistent.Ask(v, r) })
	w.Advance(time.Second)
	for _, p := range controltest.List[*corev1.Pod](w.World, "pods", "") {
		if p.DeletionTimestamp != nil {
			w.Commit(command.Change{Op: command.Delete, Key: api.KeyOf(p)})
		}
	}
	w.Advance(time.Second)
	if o := w.status().Outcome; o == nil || o.ID != r.ID {
		w.T.Fatalf("the %s has not finished: %s", r.Verb, w.Why(claimKey))
	}
	return w.status().Outcome.Error
}

// expectWhy checks that "troupe why" for the PVC contains want, and does not contain not.
func (w *volumeWorld) expectWhy(want, not string) {
	w.T.Helper()
	if explanation := w.Why(claimKey); !strings.Contains(explanation, want) || strings.Contains(explanation, not) {
		w.T.Errorf("want %q and not %q in: %s", want, not, explanation)
	}
}

func TestBackupsOnOwnNodeAreNotTrusted(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.Create(repository("default", "b:/backups"))
		w.request(persistent.Request{Verb: persistent.BackUp})
		w.expectWhy("its only backups are on its own node b", "restore")
		if reasons := w.Reasons("default", "data"); !slices.Contains(reasons, "BackupOnSameNode×1") {
			t.Errorf("events: %v", reasons)
		}
		w.Silence("b")
		w.Advance(2 * time.Minute)
		w.expectWhy("its backups are on that node too", "volume restore")
	})
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.Create(repository("default", "b:/backups"))
		w.Create(repository("remote", "s3:https://s3.invalid/bucket"))
		w.request(persistent.Request{Verb: persistent.BackUp, Repository: "remote"})
		w.request(persistent.Request{Verb: persistent.BackUp})
		w.expectWhy("is on node b", "its only backups")
		w.Silence("b")
		w.Advance(2 * time.Minute)
		w.expectWhy("troupe volume restore -n default data --from remote", "on that node too")
	})
}

// The Secret has no status, and the volume's status is that of an earlier release. mustExist records for each backup
// whether it required an existing repository. Only the first may create one.
func TestUnverifiedRepositoryMustExistAfterFirstBackup(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.Create(repository("default", "b:/backups"))
		w.request(persistent.Request{Verb: persistent.BackUp})
		s := w.status()
		s.Backups = nil
		w.updateVolume(func(v *corev1.PersistentVolume) { *v = *persistent.With(v, s) })
		w.request(persistent.Request{Verb: persistent.BackUp})
		w.locked(func() {
			if got := fmt.Sprint(w.mustExist); got != "[false true]" {
				t.Errorf("backups required an existing repository: %s", got)
			}
		})
	})
}

func TestReadOnlyRepositoryTakesNoBackup(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		secret := repository("default", "a:/backups")
		persistent.SetRepositoryStatus(secret, persistent.RepositoryStatus{ReadOnly: true})
		w.Create(secret)
		if failure := w.request(persistent.Request{Verb: persistent.BackUp}); !strings.Contains(failure, "read-only") {
			t.Errorf("the backup ended with %q", failure)
		}
	})
}

// The data has moved to node c, and the cluster state is from before that.
func TestOrphanedDataIsFoundAndAdopted(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		own := w.status().Disk
		if failure := w.request(persistent.Request{Verb: persistent.Adopt, Node: "b", Disk: own}); !strings.Contains(failure, "belongs to a volume") {
			t.Errorf("adopting a disk in use: %q", failure)
		}
		// The only disk, written as NODE/ID, is now on c. It has the pod's latest data, and is marked as used.
		w.locked(func() { w.data, w.live = map[string]int{"c/disk-moved": w.written}, "c/disk-moved" })
		w.Advance(time.Minute)
		w.expectWhy(`node c has orphaned data of this PVC: "troupe volume adopt -n default data"`, "restore")
		if w.status().Trouble != "DataMissing" {
			t.Errorf("status: %+v", w.status())
		}
		if failure := w.request(persistent.Request{Verb: persistent.Adopt, Node: "a", Disk: "disk-moved"}); !strings.Contains(failure, "has no disk") {
			t.Errorf("adopting on the wrong node: %q", failure)
		}

		w.updateVolume(func(v *corev1.PersistentVolume) {
			persistent.Ask(v, persistent.Request{ID: "cancelled", Verb: persistent.Adopt, Node: "c", Disk: "disk-moved"})
		})
		w.Advance(time.Second)
		w.updateVolume(func(v *corev1.PersistentVolume) { delete(v.Annotations, persistent.RequestAnnotation) })
		w.Advance(time.Second)
		w.expectDisks(1)

		if failure := w.request(persistent.Request{Verb: persistent.Adopt, Node: "c", Disk: "disk-moved"}); failure != "" {
			t.Fatal(failure)
		}
		if on, volumes := w.runPods(), w.Names(api.Volumes, ""); on != "c" || len(volumes) != 1 || w.status().Trouble != "" {
			t.Errorf("the pod is on %q, with the volumes %v: %+v", on, volumes, w.status())
		}
	})
}

// The cluster state is backed up every 10 minutes, even across a restart. It stays with the first repository until one
// is named default. A failed backup is reported and retried. m.states lists the directories of the backups since the
// last check, and m.full names a node whose backups fail.
func TestStateBackupSchedule(t *testing.T) {
	m := &diskNodes{}
	deps := actors.ControlDeps{Disks: m.disks, StateBackups: persistentvolumes.StateBackups{Interval: 10 * time.Minute, Keep: 7}}
	controltest.RunWith(t, deps, func(w *controltest.World) {
		expect := func(after time.Duration, want string) {
			t.Helper()
			w.Advance(after)
			m.locked(func() {
				if got := strings.Join(m.states, " "); got != want {
					t.Fatalf("state backups went to %q, want %q", got, want)
				}
				m.states = nil
			})
		}
		expect(time.Minute, "")
		w.Create(repository("first", "leader:/first"))
		expect(time.Minute, "/first")
		w.Create(repository("another", "leader:/another"))
		w.Fail("control/controllers/statebackup")
		expect(8*time.Minute, "")
		expect(2*time.Minute, "/first")

		// Attached marks a repository that already had state backups. Its first backup waits a full interval.
		attached := repository("default", "leader:/default")
		persistent.SetRepositoryStatus(attached, persistent.RepositoryStatus{Attached: time.Now()})
		key := api.KeyOf(w.Create(attached))
		expect(9*time.Minute, "")
		m.locked(func() { m.full = "leader" })
		expect(2*time.Minute, "")
		status := func() persistent.RepositoryStatus { return persistent.RepositoryStatusOf(w.Get(key).(*corev1.Secret)) }
		if reasons := w.Reasons("kube-system", key.Name); len(reasons) != 1 || !strings.HasPrefix(reasons[0], "StateBackupFailed") || status().StateError == "" {
			t.Errorf("after a failure: %v, %+v", reasons, status())
		}
		m.locked(func() { m.full = "" })
		expect(2*time.Minute, "/default")
		if s := status(); s.StateError != "" || !s.Initialized {
			t.Errorf("after a success: %+v", s)
		}
	})
}
