package controltest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// runWithDisks (persistentvolumes_test.go) starts the nodes a, b and c with fake disks, and binds one volume named
// pvc-UID. w.Silence makes a node unreachable, and w.expectDisks counts the disks on all nodes.

// release adds a 1 GiB volume whose PVC has just been deleted.
func (w *volumeWorld) release(name, namespace, node string, policy corev1.PersistentVolumeReclaimPolicy) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "gone", UID: "gone"}}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "own"}, ReclaimPolicy: &policy}
	v := persistent.New(name, claim, class, persistent.Status{Place: persistent.Place{Node: node, Disk: name}})
	v.Finalizers = []string{persistent.Finalizer}
	v.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, LastPhaseTransitionTime: new(metav1.Now())}
	w.locked(func() { w.data[node+"/"+name] = 0 })
	w.Put(v)
	w.Advance(2 * time.Second)
}

// Troupe retains a deleted PVC's volume for a while. So that this cannot bypass a ResourceQuota, the oldest such
// volumes are removed when they exceed it, each with an Event. The newest always stays. Volumes on unreachable
// nodes, with the Retain policy or of other namespaces are unaffected, as is the fixture's bound volume, w.volume.
func TestVolumesOfDeletedPVCsAreBoundedByTheQuota(t *testing.T) {
	for _, c := range []struct{ resource, hard, kept string }{
		{"requests.storage", "3Gi", "v1 v2 v3"},
		{"requests.storage", "2Gi", "v2 v3"},
		{"requests.storage", "1Mi", "v3"},
		{"persistentvolumeclaims", "2", "v2 v3"},
		{"own.storageclass.storage.k8s.io/requests.storage", "1Gi", "v3"},
		{"other.storageclass.storage.k8s.io/requests.storage", "1Gi", "v1 v2 v3"},
		{"pods", "1", "v1 v2 v3"},
	} {
		runWithDisks(t, nil, func(w *volumeWorld) {
			w.Put(&corev1.ResourceQuota{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "q"},
				Spec:       corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceName(c.resource): resource.MustParse(c.hard)}},
			})
			w.Silence("c")
			w.Advance(time.Minute)
			w.release("unreachable", "default", "c", corev1.PersistentVolumeReclaimDelete)
			w.release("retained", "default", "b", corev1.PersistentVolumeReclaimRetain)
			w.release("foreign", "kube-system", "b", corev1.PersistentVolumeReclaimDelete)
			for _, name := range []string{"v1", "v2", "v3"} {
				w.release(name, "default", "b", corev1.PersistentVolumeReclaimDelete)
			}
			want := append([]string{"foreign", w.volume.Name, "retained", "unreachable"}, strings.Fields(c.kept)...)
			if got := w.Names(api.Volumes, ""); !slices.Equal(got, want) {
				t.Errorf("%s=%s: volumes %v, want %v", c.resource, c.hard, got, want)
			}
			w.expectDisks(len(want))
			if got, removed := w.Reasons("default", "q"), 3-len(strings.Fields(c.kept)); len(got) != removed {
				t.Errorf("%s=%s: events %v, want %d", c.resource, c.hard, got, removed)
			}
		})
	}
}
