package sdk_test

import (
	"context"
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/sdk"
)

// No controller runs here, so a request stays pending.
func TestAVolumeOperationOutlivesItsCaller(t *testing.T) {
	s, c := start(t)
	class := &storagev1.StorageClass{ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete)}
	claim := persistent.NewClaim("default", "data", nil, resource.MustParse("1Gi"))
	claim.Spec.VolumeName = "pv"
	s.Must(persistent.New("pv", claim, class, persistent.Status{Place: persistent.Place{Node: "n1"}}))
	claim = must[*corev1.PersistentVolumeClaim](t)(sdk.For[*corev1.PersistentVolumeClaim](c).Create(t.Context(), claim, metav1.CreateOptions{}))
	if _, err := c.BackUpVolume(t.Context(), "default", "data", sdk.BackupOptions{}); !errors.Is(err, sdk.ErrVolumeNotManaged) {
		t.Fatalf("a pending PVC: got %v, want ErrVolumeNotManaged", err)
	}
	claim.Status.Phase = corev1.ClaimBound
	if _, err := sdk.For[*corev1.PersistentVolumeClaim](c).UpdateStatus(t.Context(), claim, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		_, _ = sdk.For[*corev1.PersistentVolume](c).Wait(ctx, "pv", func(pv *corev1.PersistentVolume) (bool, error) {
			return persistent.RequestOf(pv) != nil, nil
		})
	}()
	if _, err := c.BackUpVolume(ctx, "default", "data", sdk.BackupOptions{}); !errors.Is(err, sdk.ErrOutcomeUnknown) || !errors.Is(err, context.Canceled) {
		t.Fatalf("an interrupted backup: got %v, want ErrOutcomeUnknown and context.Canceled", err)
	}
	if _, err := c.MoveVolume(t.Context(), "default", "data", "n2"); !errors.Is(err, sdk.ErrConflict) {
		t.Errorf("a second operation: got %v, want ErrConflict", err)
	}
	if operation, err := c.CancelVolumeOperation(t.Context(), "default", "data"); operation != "backup" || err != nil {
		t.Errorf("cancelled %q, %v; want the backup", operation, err)
	}
}
