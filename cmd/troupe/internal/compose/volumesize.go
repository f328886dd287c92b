package compose

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/volume"
)

// A volume without a size is a plain directory. A volume with a size reserves it, unless x-troupe.thin is set. Where
// the namespace allows no plain directory, "up" therefore chooses a small size.

// setStorageRequest sets a planned PVC's size. Any size but the default is reserved, unless the file says otherwise.
func setStorageRequest(claim *object, size resource.Quantity) error {
	if !size.Equal(resource.MustParse(persistent.DefaultSize)) {
		removeAnnotation(claim, persistent.DefaultSizeAnnotation)
		if !isChosenThin(claim) {
			removeAnnotation(claim, persistent.ThinAnnotation)
		}
	}
	return unstructured.SetNestedField(claim.Object, size.String(), "spec", "resources", "requests", "storage")
}

func isChosenThin(claim *object) bool {
	return claim.GetAnnotations()[persistent.ChosenThinAnnotation] == "true"
}

// isPending reports whether a live PVC is known to have no volume yet.
func isPending(claim *object) bool {
	return decode[corev1.PersistentVolumeClaimStatus](claim, "status").Phase == corev1.ClaimPending && boundVolume(claim) == ""
}

// keepSize keeps the live PVC's request if it would shrink, or if it would grow to the default size and reserve that.
func keepSize(claim, live *object) error {
	if !isPending(live) && live.GetAnnotations()[persistent.ThinAnnotation] != "true" {
		removeAnnotation(claim, persistent.ThinAnnotation) // it cannot change an existing volume
	}
	size := storageRequest(live)
	if hasDefaultSize(claim) || storageRequest(claim).Cmp(*size) < 0 {
		return setStorageRequest(claim, *size)
	}
	return nil
}

// sizeNewVolumes chooses the sizes of the file's new volumes that have none and cannot be plain directories.
func (u *up) sizeNewVolumes(ctx context.Context) error {
	unsized := filter(ofKind(u.plan.Shared, kindPVC), func(claim *object) bool {
		return hasDefaultSize(claim) && u.existing[keyOf(claim)] == nil
	})
	if len(unsized) == 0 {
		return nil
	}
	class, err := u.builtInClass(ctx)
	if err != nil {
		return err
	}
	budget, err := u.readStorageBudget(ctx, class, unsized)
	if err != nil || !budget.scarce {
		return err
	}
	for i, claim := range unsized {
		size, err := budget.take(sizeRequest{content: u.firstContentSize(ctx, claim), sharers: len(unsized) - i})
		if err != nil {
			return fmt.Errorf("%s cannot be created, and nothing was changed: %w", keyOf(claim), err)
		}
		if err := setStorageRequest(claim, *byteQuantity(size)); err != nil {
			return err
		}
		u.report("%s %s, because its volume has no size and cannot be unlimited here: x-troupe.size expands it", keyOf(claim), describeSize(claim))
	}
	return nil
}

// describeSize returns a phrase such as "reserves 1Gi".
func describeSize(claim *object) string {
	if isChosenThin(claim) {
		return "is limited to " + storageRequest(claim).String()
	}
	return "reserves " + storageRequest(claim).String()
}

// firstContentSize estimates the space for the files that "up" copies into a new PVC, in whole mebibytes.
func (u *up) firstContentSize(ctx context.Context, claim *object) (size int64) {
	if i := slices.IndexFunc(u.fills, func(f fill) bool { return f.claim == claim }); i >= 0 {
		bytes, _ := volume.CheckSource(ctx, u.fills[i].source) // checkFill reports the error
		return bytes / mebibyte * mebibyte
	}
	for _, s := range u.plan.Services {
		for path, source := range sourcesByMountPath(s.Workload) {
			if pvc := source.PersistentVolumeClaim; pvc != nil && pvc.ClaimName == claim.GetName() {
				size = max(size, u.contentSize(ctx, imageVolume{service: &s, path: path}))
			}
		}
	}
	return size
}
