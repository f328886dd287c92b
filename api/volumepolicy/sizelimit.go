package volumepolicy

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/api/persistent"
)

// Sizing is what decides whether a volume's size must be enforced.
type Sizing struct {
	Size        resource.Quantity
	Thin        bool
	Class       string            // the name of the StorageClass
	Annotations map[string]string // of the PVC

	// Of the PVC's namespace.
	Quotas      []*corev1.ResourceQuota
	LimitRanges []*corev1.LimitRange
}

// Unlimited reports whether the volume can be a directory without a size limit, like a volume of Docker. Any tenant can
// set the annotation, so it does not count under a quota, or for a smaller size, which an admission policy may demand.
func (s Sizing) Unlimited() bool {
	annotated := s.Annotations[persistent.DefaultSizeAnnotation] == persistent.DefaultSize
	hasDefaultSize := annotated && s.Size.Equal(resource.MustParse(persistent.DefaultSize))
	return s.Thin && hasDefaultSize && !s.limitedByNamespace()
}

func (s Sizing) limitedByNamespace() bool {
	for _, q := range s.Quotas {
		_, limitsAll := q.Spec.Hard[corev1.ResourceRequestsStorage]
		_, limitsClass := q.Spec.Hard[quotaPrefix(s.Class)+corev1.ResourceRequestsStorage]
		if limitsAll || limitsClass {
			return true
		}
	}
	for _, r := range s.LimitRanges {
		for _, limit := range r.Spec.Limits {
			if _, hasMax := limit.Max[corev1.ResourceStorage]; hasMax {
				return true
			}
		}
	}
	return false
}

// quotaPrefix returns the prefix of a ResourceQuota's limits for one StorageClass.
func quotaPrefix(class string) corev1.ResourceName {
	return corev1.ResourceName(class + ".storageclass.storage.k8s.io/")
}
