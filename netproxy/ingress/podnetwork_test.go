package ingress_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// A world (fixture_test.go) computes the routing table of the proxy on node n1 from objects. site is an Ingress for the
// Service web, and slice an EndpointSlice of that Service. A pod's UID is its IP, and plan.Routes reports whether that
// pod is a ready endpoint.

func slice6(name string, endpoints ...string) *discoveryv1.EndpointSlice {
	s := slice(name, endpoints...)
	s.AddressType = discoveryv1.AddressTypeIPv6
	return s
}

func dualStackNode(name string, network clusternet.Node, hostAddresses ...string) *corev1.Node {
	var status ingressapi.NodeStatus
	for _, a := range hostAddresses {
		status.Addresses = append(status.Addresses, netip.MustParseAddr(a))
	}
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{clusternet.Annotation: network.String(), ingressapi.NodeAnnotation: status.Annotation()}},
		Spec:       corev1.NodeSpec{PodCIDR: "10.244.0.0/24", PodCIDRs: []string{"10.244.0.0/24", "fd77:1::/64"}},
	}
}

// expectAddresses compares the backend's addresses. "?" marks an external one, and "<" precedes a source.
func (w *world) expectAddresses(want string) {
	w.t.Helper()
	w.flush()
	var got []string
	for _, e := range w.backends["a/web:http"].Endpoints {
		text := e.Address.Addr().String()
		if e.External {
			text += "?"
		}
		if e.Source.IsValid() {
			text += "<" + e.Source.String()
		}
		got = append(got, text)
	}
	if strings.Join(got, " ") != want {
		w.t.Errorf("got the endpoints %q, want %q", got, want)
	}
}

// The Service's primary family is used, so that no pod is listed twice. fd77:1::1 is the node's own address, and
// counts as external: it is not a pod's, and may lead back to a proxy.
func TestABackendUsesOneFamily(t *testing.T) {
	for families, want := range map[string]string{
		"IPv4": "10.244.0.7", "IPv4,IPv6": "10.244.0.7", "IPv6": "fd77:1::1? fd77:1::7", "IPv6,IPv4": "fd77:1::1? fd77:1::7",
	} {
		svc := service("a/web")
		for f := range strings.SplitSeq(families, ",") {
			svc.Spec.IPFamilies = append(svc.Spec.IPFamilies, corev1.IPFamily(f))
		}
		w := newWorld(t, dualStackNode("n1", clusternet.Node{IPv6: true}), site("a/site", "a.test/"), svc, slice("a/web-4", "10.244.0.7"), slice6("a/web-6", "fd77:1::7", "fd77:1::1"))
		w.expectAddresses(want)
		if !w.plan.Routes("10.244.0.7") && !w.plan.Routes("fd77:1::7") {
			t.Errorf("%s: a drain would not wait for the pod", families)
		}
		if families == "IPv4,IPv6" { // without a selector, the endpoints can be in either family
			w.remove(slice("a/web-4"))
			w.expectAddresses("fd77:1::1? fd77:1::7")
		}
	}
}

// A CNI plugin can give a host any address in the pod range. Once a node reports one, that address no longer counts as
// a pod's. The proxy, on n1, connects to pods from the first host address of its pod CIDR, .1, once n1 reports it.
func TestWithCNITheProxyUsesTheAddressesThatHostsReport(t *testing.T) {
	cni := clusternet.Node{CNI: true}
	w := newWorld(t)
	w.plan.SetNetwork(ingress.PodNetwork{CNI: true})
	w.put(dualStackNode("n1", cni), site("a/site", "a.test/"), service("a/web"), slice("a/web", "10.244.0.7", "10.244.0.9", "172.20.0.5"))
	w.expectAddresses("10.244.0.7 10.244.0.9 172.20.0.5?")
	w.put(dualStackNode("n1", cni, "10.244.0.0", "10.244.0.1"), dualStackNode("n2", cni, "10.244.0.9"))
	w.expectAddresses("10.244.0.7<10.244.0.1 10.244.0.9? 172.20.0.5?")
	w.remove(dualStackNode("n2", cni))
	w.expectAddresses("10.244.0.7<10.244.0.1 10.244.0.9<10.244.0.1 172.20.0.5?")
}

// Trust names the Services whose pods can set X-Forwarded-For. A pod's IPv6 address has the same subnet and host
// numbers, 3 and 7, as its IPv4 address.
func TestATrustedPodIsTrustedInBothFamilies(t *testing.T) {
	w := newWorld(t, service("a/web"), slice("a/web", "10.244.3.7"))
	w.plan.SetNetwork(ingress.PodNetwork{Mapping: clusternet.Mapping{Pods4: netip.MustParsePrefix("10.244.0.0/16"), Pods6: netip.MustParsePrefix("fd77:1::/56")}})
	w.plan.Trust([]api.Key{api.KeyOf(service("a/web"))})
	if got := fmt.Sprint(w.flush().Addresses.TrustedPods); got != "[10.244.3.7 fd77:1:0:3::7]" {
		t.Errorf("got the trusted addresses %s, want the pod's IPv4 address and the derived IPv6 one", got)
	}
}
