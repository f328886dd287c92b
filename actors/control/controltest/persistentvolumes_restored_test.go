package controltest_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// These tests cover volumes whose objects are older than their data, as after the restore of a state snapshot.
// runWithDisks (persistentvolumes_test.go) starts a pod with a 1 GiB volume on node b. A copySchedule adds a standby
// copy on c. w.expectWhy takes one text that "troupe why" must contain, and one that it must not.
//
// w.grow enlarges a fake disk, written as NODE/ID, without changing any object. w.submit requests an operation with its
// destination node, and w.runPods lets the pod terminate for it. w.listed is the repository's list of backups, and
// w.live marks a disk as used by a pod.

// expectSize checks the size of the PVC, the volume and its disks.
func (w *volumeWorld) expectSize(want int64) {
	w.T.Helper()
	s := w.status()
	got := []int64{
		w.Get(claimKey).(*corev1.PersistentVolumeClaim).Status.Capacity.Storage().Value(),
		w.Get(w.volume).(*corev1.PersistentVolume).Spec.Capacity.Storage().Value(),
	}
	w.locked(func() { got = append(got, w.sizes[s.Node+"/"+s.Disk], w.sizes[s.Copy.Node+"/"+s.Copy.Disk]) })
	if slices.Min(got) != want || slices.Max(got) != want {
		w.T.Errorf("the PVC, volume, disk and copy have the sizes %v, want %d: %+v", got, want, s.Outcome)
	}
}

func TestCopiesAndMovesGetTheSizeOfTheDisk(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
		disk := "b/" + w.status().Disk
		w.locked(func() { w.grow(disk, 2<<30) })
		w.Fail(why.Volumes + "/" + w.volume.Name) // a restore restarts the actor
		w.Advance(time.Minute)
		w.expectSize(2 << 30)

		w.locked(func() { w.grow(disk, 3<<30) })
		w.submit(persistent.Move, "a")
		w.Advance(time.Second)
		w.runPods()
		w.Advance(time.Minute)
		w.expectPrimaryAndStandby("a", "c")
		w.expectSize(3 << 30)
	})
}

func TestARestoreGetsTheSizeOfItsBackup(t *testing.T) {
	for age, want := range map[time.Duration]int64{0: 2 << 30, time.Hour: 1 << 30} { // the older one is of a deleted PVC
		runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
			w.addRepository()
			w.locked(func() { w.listed = []*messages.Backup{{Size: 2 << 30, Moment: timestamppb.New(time.Now().Add(-age))}} })
			w.submit(persistent.Restore, "")
			w.Advance(time.Second)
			w.runPods()
			w.Advance(time.Minute)
			w.expectSize(want)
		})
	}
}

// The volume failed over after the snapshot, so the supposed standby has the newer data.
func TestAStandbyThatAPodHasUsedIsReportedAsNewer(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s"}, func(w *volumeWorld) {
		w.Advance(time.Second)
		standby := w.status().Copy
		w.locked(func() { w.live = standby.Node + "/" + standby.Disk })
		w.Advance(time.Minute)
		w.expectWhy("troupe volume failover --force", "adopt")
	})
}

// The volume's disk is gone, so copies fail from the start. The first backup fails at minute 5, between the two checks.
// Trouble holds only one reason.
func TestAFailedBackupOutranksAFailedCopy(t *testing.T) {
	runWithDisks(t, map[string]string{"copySchedule": "@every 10s", "backupSchedule": "*/5 * * * *"}, func(w *volumeWorld) {
		w.addRepository()
		w.Advance(time.Second)
		disk := "b/" + w.status().Disk
		w.locked(func() { w.backupError = errors.New("access denied"); delete(w.data, disk) })
		for _, p := range controltest.List[*corev1.Pod](w.World, "pods", "") { // so that nothing searches for the disk
			controltest.Update(w.World, api.KeyOf(p), func(p *corev1.Pod) {
				p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
			})
		}
		for _, want := range []string{"CopyFailed", "BackupFailed"} {
			if w.Advance(3 * time.Minute); w.status().Trouble != want {
				t.Errorf("the status is %q, want %s", w.status().Trouble, want)
			}
		}
	})
}
