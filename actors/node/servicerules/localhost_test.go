package servicerules

import (
	"net/netip"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

func TestAPublishedPortIsServedAtLocalhostOnlyIfItIsFree(t *testing.T) {
	label := map[string]string{composelabels.Localhost: "true"}
	for name, c := range map[string]struct {
		port                       int32
		listener                   string
		sliceLabels, serviceLabels map[string]string
		want                       bool
	}{
		"a free port":                 {port: 5432, sliceLabels: label, want: true},
		"without a host port":         {port: 5432},
		"a label from the Service":    {port: 5432, sliceLabels: label, serviceLabels: label},
		"a listener at localhost":     {port: 5432, sliceLabels: label, listener: "127.0.0.1:5432"},
		"a listener at all addresses": {port: 5432, sliceLabels: label, listener: "0.0.0.0:5432"},
		"an ephemeral port":           {port: 40000, sliceLabels: label},
	} {
		w := netproxy.Work{
			Service: &corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Labels: c.serviceLabels},
				Spec:       corev1.ServiceSpec{ClusterIP: "10.96.0.5", Ports: []corev1.ServicePort{{Port: c.port, Protocol: corev1.ProtocolTCP}}},
			},
			Slices: []*discoveryv1.EndpointSlice{{ObjectMeta: metav1.ObjectMeta{Labels: c.sliceLabels}}},
		}
		w.Service.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: "192.0.2.1", Ports: []corev1.PortStatus{{Port: c.port, Protocol: corev1.ProtocolTCP}}}}
		reserved := api.Reserved{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.2")}}
		if c.listener != "" {
			reserved.TCP = []netip.AddrPort{netip.MustParseAddrPort(c.listener)}
		}
		rules := ruleset.Compute(w.Service, w.Slices, "n2", "")
		addPublishedLocalhost(rules, w, reserved)
		if got := slices.ContainsFunc(rules.Ports[0].Fronts, func(f ruleset.Front) bool { return f.Addr == ruleset.Localhost }); got != c.want {
			t.Errorf("%s: served at localhost: %t, want %t", name, got, c.want)
		}
	}
}
