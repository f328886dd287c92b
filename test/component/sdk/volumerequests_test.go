package sdk_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
)

// No controller runs here, so a request stays pending. It is an annotation of the PersistentVolume, and blocks other
// operations until it is cancelled.
func TestAVolumeOperationOutlivesItsCaller(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	class := &storagev1.StorageClass{ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete)}
	claim := persistent.NewClaim("default", "data", nil, resource.MustParse("1Gi"))
	claim.Spec.VolumeName = "pv"
	s.Must(persistent.New("pv", claim, class, persistent.Status{Place: persistent.Place{Node: "n1"}}))
	claim = must.Get(sdk.For[*corev1.PersistentVolumeClaim](c).Create(t.Context(), claim, metav1.CreateOptions{}))(t)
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
	if _, err := c.MoveVolume(t.Context(), "default", "data", sdk.MoveOptions{Node: "n2"}); !errors.Is(err, sdk.ErrConflict) {
		t.Errorf("a second operation: got %v, want ErrConflict", err)
	}
	if operation, err := c.CancelVolumeOperation(t.Context(), "default", "data"); operation != "backup" || err != nil {
		t.Errorf("cancelled %q, %v; want the backup", operation, err)
	}
}

// createBoundClaim creates a PVC and a PersistentVolume with the same name, which back up to "offsite".
func createBoundClaim(t *testing.T, c *sdk.Client, name string) {
	t.Helper()
	claim := persistent.NewClaim("default", name, nil, resource.MustParse("1Gi"))
	claim.Spec.VolumeName = name
	class := &storagev1.StorageClass{ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete)}
	status := persistent.Status{Place: persistent.Place{Node: "n1"}, Parameters: map[string]string{persistent.BackupToParameter: "offsite"}}
	must.Get(sdk.For[*corev1.PersistentVolume](c).Create(t.Context(), persistent.New(name, claim, class, status), metav1.CreateOptions{}))(t)
	claims := sdk.For[*corev1.PersistentVolumeClaim](c)
	claim = must.Get(claims.Create(t.Context(), claim, metav1.CreateOptions{}))(t)
	claim.Status.Phase = corev1.ClaimBound
	must.Get(claims.UpdateStatus(t.Context(), claim, metav1.UpdateOptions{}))(t)
}

// A PVC's plain name selects that PVC's backup repository, and NAMESPACE/NAME the default one. Neither exists, so the
// error shows which was chosen.
func TestRestoreVolumeDefaultRepository(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	createBoundClaim(t, c, "data")
	for of, want := range map[string]string{"data": `repository "offsite"`, "default/data": `repository "default"`} {
		_, err := c.RestoreVolume(t.Context(), "default", "copy", sdk.RestoreOptions{Of: of})
		if !errors.Is(err, sdk.ErrNotFound) || !strings.Contains(err.Error(), want) {
			t.Errorf("restore of %s: got %v, want ErrNotFound for %s", of, err, want)
		}
	}
}

// The PVCs of one pod move as a group. The test acts as the controller, and completes only the move of "fast".
func TestMoveVolumeReportsAResultBeforeTheGroupEnds(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db"}}
	pod.Spec.Containers = []corev1.Container{{Name: "db", Image: "db"}}
	for _, name := range []string{"slow", "fast"} {
		createBoundClaim(t, c, name)
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
	}
	s.Must(pod)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	reported := make(chan string, 2)
	go func() {
		defer close(reported)
		_, _ = c.MoveVolume(ctx, "default", "slow", sdk.MoveOptions{Node: "n2", OnResult: func(r *sdk.VolumeResult) { reported <- r.Claim }})
	}()

	volumes := sdk.For[*corev1.PersistentVolume](c)
	pv := must.Get(volumes.Wait(ctx, "fast", func(pv *corev1.PersistentVolume) (bool, error) {
		return persistent.RequestOf(pv) != nil, nil
	}))(t)
	status := must.Get(persistent.StatusOf(pv))(t)
	status.Outcome = &persistent.Outcome{}
	status.Outcome.ID = persistent.RequestOf(pv).ID
	delete(pv.Annotations, persistent.RequestAnnotation)
	must.Get(volumes.Update(ctx, persistent.With(pv, status), metav1.UpdateOptions{}))(t)
	if claim := <-reported; claim != "fast" || ctx.Err() != nil {
		t.Errorf("got a result for %q (context: %v), want one for fast while slow is pending", claim, ctx.Err())
	}
}
