package volumepolicy

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/api/persistent"
)

func TestOnlyASizeThatNobodyReliesOnIsUnlimited(t *testing.T) {
	quotaOn := func(name corev1.ResourceName) func(*Sizing) {
		return func(s *Sizing) {
			s.Quotas = []*corev1.ResourceQuota{{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{name: s.Size}}}}
		}
	}
	for _, c := range []struct {
		name   string
		change func(*Sizing)
		want   bool
	}{
		{"the default size", func(*Sizing) {}, true},
		{"an undeleted PVC", func(s *Sizing) { s.Annotations = OptionsIn(s.Annotations) }, true},
		{"a chosen size", func(s *Sizing) { s.Annotations = nil }, false},
		{"an expanded PVC", func(s *Sizing) { s.Size = resource.MustParse("200Gi") }, false},
		{"a small size that claims to be the default", func(s *Sizing) {
			s.Size, s.Annotations[persistent.DefaultSizeAnnotation] = resource.MustParse("1Gi"), "1Gi"
		}, false},
		{"a reserved volume", func(s *Sizing) { s.Thin = false }, false},
		{"a storage quota", quotaOn("requests.storage"), false},
		{"a quota for its class", quotaOn("local.storageclass.storage.k8s.io/requests.storage"), false},
		{"a quota for another class", quotaOn("nfs.storageclass.storage.k8s.io/requests.storage"), true},
		{"a memory quota", quotaOn("requests.memory"), true},
		{"a maximum size", func(s *Sizing) {
			limit := corev1.LimitRangeItem{Type: corev1.LimitTypePersistentVolumeClaim, Max: corev1.ResourceList{"storage": s.Size}}
			s.LimitRanges = []*corev1.LimitRange{{Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{limit}}}}
		}, false},
	} {
		s := Sizing{Size: resource.MustParse("100Gi"), Thin: true, Class: "local", Annotations: map[string]string{persistent.DefaultSizeAnnotation: "100Gi"}}
		c.change(&s)
		if got := s.Unlimited(); got != c.want {
			t.Errorf("%s: unlimited is %t, want %t", c.name, got, c.want)
		}
	}
}
