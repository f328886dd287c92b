package controltest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
)

// runWithDisks (persistentvolumes_test.go) binds one volume on node b. w.release adds the volume of a deleted PVC,
// whose disk has the volume's name.

// formerVolumes returns the statuses of the volumes that were created for replaced disks.
func (w *volumeWorld) formerVolumes() (all []persistent.Status) {
	for _, pv := range controltest.List[*corev1.PersistentVolume](w.World, api.Volumes, "") {
		if status, _ := persistent.StatusOf(pv); strings.HasPrefix(pv.Name, persistent.FormerPrefix) {
			all = append(all, status)
		}
	}
	return all
}

func (w *volumeWorld) submitUndelete(volume, node string) {
	w.updateVolume(func(v *corev1.PersistentVolume) {
		persistent.Ask(v, persistent.Request{ID: v.ResourceVersion, Verb: persistent.Undelete, Volume: volume, Node: node, Disk: volume})
	})
}

// endTerminatingPods removes the pods that have been told to stop, without a write to their volume.
func (w *volumeWorld) endTerminatingPods() {
	for _, p := range controltest.List[*corev1.Pod](w.World, "pods", "") {
		if p.DeletionTimestamp != nil {
			w.Commit(command.Change{Op: command.Delete, Key: api.KeyOf(p)})
		}
	}
}

func TestReplacedDataRecordsWhenWhyAndWhoseItWas(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.addRepository()
		began := time.Now()
		w.submit(persistent.Restore, "")
		w.Advance(time.Second)
		w.runPods()
		w.Advance(time.Second)
		former := w.formerVolumes()
		if len(former) != 1 || former[0].Kept.Reason != persistent.ReplacedByRestore || former[0].Kept.Time.Before(began) {
			t.Fatalf("got %+v, want one volume that the restore has just replaced", former)
		}
		if want := w.Get(api.Key{Resource: "namespaces", Name: "default"}).GetUID(); former[0].NamespaceUID != want || want == "" {
			t.Errorf("the namespace's UID is %q, want %q", former[0].NamespaceUID, want)
		}
	})
}

// The job must survive a restart of its actor at any time, and leave each disk with exactly one volume.
func TestAnUndeleteExchangesTheDataOfAnExistingPVC(t *testing.T) {
	for restartAt := range 6 {
		runWithDisks(t, nil, func(w *volumeWorld) {
			w.release("deleted", "default", "c", corev1.PersistentVolumeReclaimDelete)
			empty := w.status().Disk
			w.submitUndelete("deleted", "c")
			for step := range 20 {
				if step == restartAt {
					w.Fail(why.Volumes + "/" + w.volume.Name)
				}
				w.Advance(60 * time.Millisecond)
				w.endTerminatingPods()
			}
			w.Advance(time.Minute)
			if s := w.status(); s.Node != "c" || s.Disk != "deleted" || s.Undeleted.Deleted.IsZero() {
				t.Fatalf("the volume lacks the deleted data: %+v, %+v", s, s.Outcome)
			}
			if former := w.formerVolumes(); len(former) != 1 || former[0].Disk != empty || former[0].Kept.Reason != persistent.ReplacedByUndelete {
				t.Errorf("the replaced data is not kept: %+v", former)
			}
			if names := w.Names(api.Volumes, ""); slices.Contains(names, "deleted") {
				t.Errorf("the volume that gave its disk away still exists: %v", names)
			}
			w.written = 0 // the data of the deleted PVC
			if on := w.runPods(); on != "c" {
				t.Errorf("the pod is on %q, want c", on)
			}
		})
	}
}

func TestAFailedUndeleteChangesNeitherVolume(t *testing.T) {
	for want, spoil := range map[string]func(*volumeWorld){
		"no longer has the data": func(w *volumeWorld) { w.locked(func() { delete(w.data, "c/deleted") }) },
		"node c is unreachable":  func(w *volumeWorld) { w.Silence("c"); w.Advance(time.Minute) },
		"is no longer kept":      func(w *volumeWorld) { w.Delete(api.Key{Resource: api.Volumes, Name: "deleted"}) },
	} {
		runWithDisks(t, nil, func(w *volumeWorld) {
			w.release("deleted", "default", "c", corev1.PersistentVolumeReclaimDelete)
			spoil(w)
			w.submitUndelete("deleted", "c")
			w.Advance(time.Minute)
			if s := w.status(); s.Outcome == nil || !strings.Contains(s.Outcome.Error, want) || w.runPods() != "b" {
				t.Errorf("got %+v, want the error %q and the pod on its old data", s.Outcome, want)
			}
		})
	}
}

func TestAnUndeleteCallsOffAPendingDeletion(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		pods := w.Names("pods", "default")
		controltest.Update(w.World, claimKey, func(c *corev1.PersistentVolumeClaim) {
			c.Finalizers, c.DeletionTimestamp = []string{"kubernetes.io/pvc-protection"}, new(metav1.Now())
			c.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "gone", UID: "gone"}}
		})
		w.submitUndelete("", "")
		w.Advance(time.Second)
		if w.Get(claimKey).GetDeletionTimestamp() != nil || w.status().Outcome.Error != "" {
			t.Errorf("the PVC is still being deleted: %+v", w.status().Outcome)
		}
		if owners := w.Get(claimKey).GetOwnerReferences(); len(owners) > 0 {
			t.Errorf("the PVC keeps a deleted owner, so it would be deleted again: %v", owners)
		}
		if w.runPods(); !slices.Equal(w.Names("pods", "default"), pods) {
			t.Error("the pod was replaced")
		}
	})
}

// A tenant must not be able to remove another team's data, or to learn of it from the quota's Event.
func TestAQuotaRemovesOldConfigurationFirstAndSparesAnEarlierNamespace(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		release := func(name string, change func(*persistent.Status)) {
			w.release(name, "default", "b", corev1.PersistentVolumeReclaimDelete)
			controltest.Update(w.World, api.Key{Resource: api.Volumes, Name: name}, func(v *corev1.PersistentVolume) {
				status, _ := persistent.StatusOf(v)
				change(&status)
				*v = *persistent.With(v, status)
			})
		}
		release("earlier", func(s *persistent.Status) { s.NamespaceUID = "another" })
		release("old", func(*persistent.Status) {})
		release("configuration", func(s *persistent.Status) { s.Kept.Reason = persistent.OldConfiguration })
		w.Put(&corev1.ResourceQuota{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "q"},
			Spec:       corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceRequestsStorage: resource.MustParse("2Gi")}},
		})
		release("new", func(*persistent.Status) {})
		if got, want := w.Names(api.Volumes, ""), []string{"earlier", "new", "old", w.volume.Name}; !slices.Equal(got, want) {
			t.Errorf("volumes %v, want %v", got, want)
		}
	})
}
