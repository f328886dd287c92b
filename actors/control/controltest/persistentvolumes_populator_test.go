package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
)

// A populator waits for the PVC's selected node, and supplies the volume itself.
func TestAPVCWithADataSourceGetsNoEmptyVolume(t *testing.T) {
	for _, c := range []struct {
		group, kind string
		getsNode    bool
		why         string
	}{
		{"backup.example", "Archive", true, "volume populator to fill it from Archive source"},
		{"snapshot.storage.k8s.io", "VolumeSnapshot", false, "does not support clones or snapshots"},
		{"", "PersistentVolumeClaim", false, "does not support clones or snapshots"},
	} {
		runWithDisks(t, nil, func(w *volumeWorld) {
			spec := w.Get(claimKey).(*corev1.PersistentVolumeClaim).Spec
			spec.VolumeName = ""
			spec.DataSourceRef = &corev1.TypedObjectReference{APIGroup: &c.group, Kind: c.kind, Name: "source"}
			key := api.KeyOf(w.Put(&corev1.PersistentVolumeClaim{Spec: spec, ObjectMeta: metav1.ObjectMeta{
				Namespace: "default", Name: "filled", Annotations: map[string]string{storagehelpers.AnnStorageProvisioner: persistent.Provisioner},
			}}))
			pod := bound("reader", "")
			addClaim(&pod.Spec, key.Name)
			w.Create(pod)
			w.Advance(time.Minute)

			if node := w.Get(key).GetAnnotations()[storagehelpers.AnnSelectedNode]; (node != "") != c.getsNode {
				t.Errorf("%s: the selected node is %q, want one: %t", c.kind, node, c.getsNode)
			}
			if got := w.Why(key); !strings.Contains(got, c.why) {
				t.Errorf("%s: got %s, want %q", c.kind, got, c.why)
			}
			w.expectDisks(1) // that of the PVC "data"
		})
	}
}

// A populator sets the nodes of its temporary PVC and pod only once.
func TestAPopulatorsPVCWaitsForSpaceOnItsNode(t *testing.T) {
	runWithDisks(t, nil, func(w *volumeWorld) {
		w.locked(func() { w.full = "c" })
		pod := bound("populate", "c")
		addClaim(&pod.Spec, "temporary")
		w.Create(pod)
		spec := w.Get(claimKey).(*corev1.PersistentVolumeClaim).Spec
		spec.VolumeName = ""
		key := api.KeyOf(w.Put(&corev1.PersistentVolumeClaim{Spec: spec, ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: "temporary",
			Annotations: map[string]string{storagehelpers.AnnStorageProvisioner: persistent.Provisioner, storagehelpers.AnnSelectedNode: "c"},
		}}))
		w.Advance(10 * time.Second)
		if got := w.Why(key); !strings.Contains(got, "no room") {
			t.Errorf("got %s, want the node's error", got)
		}
		w.locked(func() { w.full = "" })
		w.Advance(time.Minute)
		w.expectDisks(2)
	})
}
