package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
)

// The volume is thin for one reason after another, until none is left.
func TestAThinVolumeThatNobodyAskedForGetsItsSpace(t *testing.T) {
	runWithDisks(t, map[string]string{persistent.ThinParameter: "true"}, func(w *volumeWorld) {
		disk := "b/" + w.status().Disk
		expectThin := func(when string, want bool) {
			t.Helper()
			w.Advance(10 * time.Minute)
			w.locked(func() {
				if w.thin[disk] != want {
					t.Fatalf("%s: thin is %t, want %t", when, w.thin[disk], want)
				}
			})
		}
		updateClaim := func(change func(*corev1.PersistentVolumeClaim)) { controltest.Update(w.World, claimKey, change) }
		updateClaim(func(c *corev1.PersistentVolumeClaim) {
			c.Labels = map[string]string{composelabels.ManagedBy: composelabels.Manager}
		})
		expectThin("with a thin StorageClass", true)

		updateClaim(func(c *corev1.PersistentVolumeClaim) { c.Annotations[persistent.ChosenThinAnnotation] = "true" })
		w.Delete(api.KeyOf(&storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "own"}}))
		expectThin("with x-troupe.thin", true)

		updateClaim(func(c *corev1.PersistentVolumeClaim) {
			c.Labels, c.Annotations[persistent.ChosenThinAnnotation] = nil, ""
		})
		expectThin("outside a Compose project", true)

		w.locked(func() { w.full = "b" })
		updateClaim(func(c *corev1.PersistentVolumeClaim) {
			c.Labels = map[string]string{composelabels.ManagedBy: composelabels.Manager}
		})
		expectThin("on a full node", true)
		if reason := w.Why(claimKey); !strings.Contains(reason, "cannot be reserved") {
			t.Errorf("why does not name the volume: %s", reason)
		}

		w.locked(func() { w.full = "" })
		expectThin("with free space", false)
		if reason := w.Why(claimKey); strings.Contains(reason, "cannot be reserved") || "b/"+w.status().Disk != disk {
			t.Errorf("want the same disk without a warning, got %+v: %s", w.status(), reason)
		}
	})
}
