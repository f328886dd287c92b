package compose

import (
	"errors"
	"fmt"
	"math"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

const (
	mebibyte = 1 << 20
	// The bounds of a size that "up" chooses for an empty volume. It is reserved, so it must fit a small node.
	minChosenSize = 16 * mebibyte
	maxChosenSize = 1 << 30

	unlimited = math.MaxInt64
)

// storageBudget is what a namespace allows for new PVCs of one StorageClass.
type storageBudget struct {
	bytes, claims    int64 // what the ResourceQuotas leave
	minSize, maxSize int64 // of one PVC
	// scarce means that the default size would be enforced, and so use up a quota or reserve space.
	scarce bool
}

func newStorageBudget(class string, quotas []corev1.ResourceQuota, ranges []corev1.LimitRange) *storageBudget {
	b := &storageBudget{bytes: unlimited, claims: unlimited, maxSize: unlimited}
	ofClass := corev1.ResourceName(class + ".storageclass.storage.k8s.io/")
	for _, quota := range quotas {
		if quota.Spec.ScopeSelector != nil {
			continue
		}
		for name, hard := range quota.Spec.Hard {
			used := quota.Status.Used[name]
			free := hard.Value() - used.Value()
			switch name {
			case corev1.ResourceRequestsStorage, ofClass + corev1.ResourceRequestsStorage:
				b.bytes = min(b.bytes, free)
				b.scarce = true
			case corev1.ResourcePersistentVolumeClaims, ofClass + corev1.ResourcePersistentVolumeClaims, "count/persistentvolumeclaims":
				b.claims = min(b.claims, free)
			}
		}
	}
	for _, r := range ranges {
		for _, limit := range r.Spec.Limits {
			b.minSize = max(b.minSize, limit.Min.Storage().Value())
			if size, limited := limit.Max[corev1.ResourceStorage]; limited {
				b.maxSize = min(b.maxSize, size.Value())
				b.scarce = true
			}
		}
	}
	return b
}

// sizeRequest describes a PVC that needs a size.
type sizeRequest struct {
	preferred int64
	chosen    bool  // preferred comes from x-troupe.size
	content   int64 // the space that the existing files need
	sharers   int   // the number of PVCs that still need a size, including this one
}

// take chooses a size, and deducts it from the budget. A PVC can grow but not shrink, so it gets only half of its
// share of a quota, unless the existing files need more.
func (b *storageBudget) take(r sizeRequest) (int64, error) {
	if b.claims < 1 {
		return 0, errors.New("a ResourceQuota allows no further PVC; raise it")
	}
	needed := max(r.content+minChosenSize, b.minSize)
	available := max(0, min(b.bytes, b.maxSize))
	if needed > available {
		return 0, fmt.Errorf("it needs %s, but a ResourceQuota or LimitRange leaves %s; raise it", byteQuantity(needed), byteQuantity(available))
	}
	size := r.preferred
	share := b.bytes / int64(r.sharers)
	choiceFits := r.chosen && size <= share
	if b.scarce && !choiceFits {
		size = min(share/2/mebibyte*mebibyte, maxChosenSize)
	}
	if isEnforced := b.scarce || r.chosen; isEnforced {
		size = max(size, needed, 2*r.content)
	}
	size = min(max(size, b.minSize), available)
	b.bytes -= size
	b.claims--
	return size, nil
}

func byteQuantity(bytes int64) *resource.Quantity {
	return resource.NewQuantity(bytes, resource.BinarySI)
}
