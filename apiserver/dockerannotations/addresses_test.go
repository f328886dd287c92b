package dockerannotations

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestAddressAnnotations(t *testing.T) {
	internal := corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP}
	headless := corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ClusterIP: corev1.ClusterIPNone}
	external := corev1.ServiceSpec{Type: corev1.ServiceTypeClusterIP, ExternalIPs: []string{"192.0.2.1"}}
	balanced := corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer}
	for _, c := range []struct {
		key, value string
		spec       corev1.ServiceSpec
		wantError  string
	}{
		{"all-ports", "true", internal, ""},
		{"all-ports", "false", balanced, ""},
		{"all-ports", "yes", internal, `must be "true" or "false"`},
		{"all-ports", "true", headless, "has a cluster IP"},
		{"all-ports", "true", external, "no external IPs"},
		{"all-ports", "true", balanced, "of type ClusterIP"},
		{"keep-client-address", "true", balanced, ""},
		{"keep-client-address", "", balanced, `must be "true" or "false"`},
		{"stable-address", "db", headless, ""},
		{"stable-address", "other/db", headless, "in the same namespace"},
		{"stable-address", "db", internal, "only to a headless Service"},
	} {
		meta := metav1.ObjectMeta{Annotations: map[string]string{"troupe.sh/" + c.key: c.value}}
		err := Check(&corev1.Service{ObjectMeta: meta, Spec: c.spec}).ToAggregate()
		if (err == nil) != (c.wantError == "") || err != nil && !strings.Contains(err.Error(), c.wantError) {
			t.Errorf("%s=%s: got the error %v, want %q", c.key, c.value, err, c.wantError)
		}
	}
}
