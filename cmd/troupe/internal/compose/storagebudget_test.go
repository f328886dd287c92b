package compose

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestAnImageVolumeGetsASizeThatFits(t *testing.T) {
	const defaultSize = 100 << 30
	empty := sizeRequest{preferred: defaultSize, sharers: 1}
	for _, c := range []struct {
		name    string
		limit   corev1.ResourceName
		hard    string
		request sizeRequest
		want    string // "" if no size fits
	}{
		{"no storage quota", "pods", "1", empty, "100Gi"},
		{"another class's quota", "nfs.storageclass.storage.k8s.io/requests.storage", "0", empty, "100Gi"},
		{"half of its class's quota", "local.storageclass.storage.k8s.io/requests.storage", "1Gi", empty, "512Mi"},
		{"a large quota", "requests.storage", "1Ti", empty, "1Gi"},
		{"two volumes", "requests.storage", "1Gi", sizeRequest{preferred: defaultSize, sharers: 2}, "256Mi"},
		{"a chosen size", "requests.storage", "1Gi", sizeRequest{preferred: 1 << 30, chosen: true, sharers: 1}, "1Gi"},
		{"a chosen size beyond the quota", "requests.storage", "1Gi", sizeRequest{preferred: 2 << 30, chosen: true, sharers: 1}, "512Mi"},
		{"much data", "requests.storage", "1Gi", sizeRequest{preferred: defaultSize, content: 700 << 20, sharers: 1}, "1Gi"},
		{"too much data", "requests.storage", "1Gi", sizeRequest{preferred: defaultSize, content: 1 << 30, sharers: 1}, ""},
		{"no further PVC", "persistentvolumeclaims", "0", empty, ""},
	} {
		quota := corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{c.limit: resource.MustParse(c.hard)}}}
		size, err := newStorageBudget("local", []corev1.ResourceQuota{quota}, nil).take(c.request)
		var got string
		if err == nil {
			got = byteQuantity(size).String()
		}
		if got != c.want {
			t.Errorf("%s: got %q (%v), want %q", c.name, got, err, c.want)
		}
	}
}
