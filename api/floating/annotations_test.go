package floating_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/floating"
)

// A Service that was written for MetalLB or kube-vip keeps its address, and gets a warning for what Troupe ignores.
// field is spec.loadBalancerIP; address and warning are the expected results. kube-vip's annotation overrides the
// field, which overrides MetalLB's. For kube-vip, 0.0.0.0 requests DHCP.
func TestAnnotationsOfAddOns(t *testing.T) {
	const metal, old, vip = "metallb.io/loadBalancerIPs=", "metallb.universe.tf/loadBalancerIPs=", "kube-vip.io/loadbalancerIPs="
	for _, c := range []struct {
		annotations, field, address, warning string
		noPool                               bool
	}{
		{annotations: metal + "10.0.0.1", address: "10.0.0.1"},
		{annotations: old + "10.0.0.1", address: "10.0.0.1"},
		{annotations: vip + "10.0.0.1", field: "10.0.0.2", address: "10.0.0.1"},
		{annotations: metal + "10.0.0.1;" + old + "10.0.0.2", address: "10.0.0.1", warning: "uses only"},
		{annotations: metal + "10.0.0.1", field: "10.0.0.2", address: "10.0.0.2", warning: "from loadBalancerIP"},
		{annotations: metal + "fd00::1, 10.0.0.1", address: "10.0.0.1", warning: "uses only"},
		{annotations: metal + "10.0.0.1", noPool: true, address: "10.0.0.1", warning: "--address-pool"},
		{annotations: vip + "0.0.0.0", warning: "DHCP"},
		{annotations: "metallb.universe.tf/address-pool=a", warning: "one pool"},
		{annotations: "kube-vip.io/egress=true", warning: "ignores it"},
		{annotations: "metallb.io/ip-allocated-from-pool=a;metallb.io/allow-shared-ip=a;example.org/a=b"},
	} {
		svc := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, LoadBalancerIP: c.field}}
		svc.Annotations = map[string]string{}
		for item := range strings.SplitSeq(c.annotations, ";") {
			key, value, _ := strings.Cut(item, "=")
			svc.Annotations[key] = value
		}
		r, _ := floating.RequestOf(svc)
		warnings := strings.Join(floating.AnnotationWarnings(svc, !c.noPool), "\n")
		if r.Address != c.address || !strings.Contains(warnings, c.warning) || c.warning == "" && warnings != "" {
			t.Errorf("%+v: address %q, warnings %q", c, r.Address, warnings)
		}
	}
}

// The result lists FAMILY=ADDRESS for each address that the Service requests from the pool; an empty address means any.
// A pool without the Service's primary family serves none of its requests. A loadBalancerIP in none of the Service's
// families stays with the primary family's request, which reports the error. RequireDualStack keeps the second request
// even if the pool lacks its family.
func TestRequestsOfEachFamily(t *testing.T) {
	const dual = "10.0.0.1,fd00::/64"
	for _, c := range []struct{ pool, families, policy, field, annotation, want, warning string }{
		{pool: dual, families: "IPv4", want: "IPv4="},
		{pool: dual, families: "IPv6,IPv4", want: "IPv6= IPv4="},
		{pool: dual, families: "IPv4,IPv6", field: "FD00:0::5", want: "IPv4= IPv6=fd00::5"},
		{pool: dual, families: "IPv4", field: "fd00::5", want: "IPv4=fd00::5"},
		{pool: dual, families: "IPv4,IPv6", annotation: "fd00:0::5, 10.0.0.1", want: "IPv4=10.0.0.1 IPv6=fd00::5"},
		{pool: dual, families: "IPv6", annotation: "fd00::5,10.0.0.1", want: "IPv6=fd00::5", warning: "uses only"},
		{pool: "10.0.0.1", families: "IPv4,IPv6", policy: "PreferDualStack", want: "IPv4="},
		{pool: "10.0.0.1", families: "IPv4,IPv6", policy: "RequireDualStack", want: "IPv4= IPv6="},
		{pool: "10.0.0.1", families: "IPv6"},
		{pool: "fd00::/64", families: "IPv4,IPv6"},
	} {
		svc := &corev1.Service{Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, LoadBalancerIP: c.field, IPFamilyPolicy: new(corev1.IPFamilyPolicy(c.policy))}}
		svc.Annotations = map[string]string{"metallb.io/loadBalancerIPs": c.annotation}
		if c.annotation == "" {
			svc.Annotations = nil
		}
		for f := range strings.SplitSeq(c.families, ",") {
			svc.Spec.IPFamilies = append(svc.Spec.IPFamilies, corev1.IPFamily(f))
		}
		pool, _ := floating.ParsePool(c.pool)
		var got []string
		for _, r := range pool.Serves(floating.RequestsOf(svc)) {
			got = append(got, r.Family.String()+"="+r.Address)
		}
		warnings := strings.Join(floating.AnnotationWarnings(svc, true), "\n")
		if strings.Join(got, " ") != c.want || !strings.Contains(warnings, c.warning) || c.warning == "" && warnings != "" {
			t.Errorf("%+v: requests %q, warnings %q", c, got, warnings)
		}
	}
}
