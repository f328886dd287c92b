package controltest_test

//lint:file-ignore SA1019 clients still use Endpoints

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/clusternetwork"
	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/features"
)

// The fixture's IPv4 ranges are 10.244.0.0/16 for pods and 10.96.0.0/16 for Services (controltest.go). runBackend(w,
// service, name, ip) in services_test.go adds a ready pod that the Service selects.

var bothFamilies = clusternet.Options{Pods6: netip.MustParsePrefix("fd77:1::/56"), Services6: netip.MustParsePrefix("fd77:2::/124")}

func runDualStack(t *testing.T, body func(w *controltest.World)) {
	var d actors.ControlDeps
	d.Options = bothFamilies
	controltest.RunWith(t, d, body, builtin.ClusterNetwork())
}

// serviceCreation returns the creation of a Service as the API server passes it on.
// AnyClusterIP and AnyClusterIP6 are placeholders for an address that is yet to be allocated.
func serviceCreation(name string, ips ...string) command.Change {
	s := service(name, func(spec *corev1.ServiceSpec) {
		spec.Type, spec.ClusterIP, spec.ClusterIPs, spec.Ports[0].Protocol = corev1.ServiceTypeClusterIP, ips[0], ips, corev1.ProtocolTCP
		spec.Ports[0].TargetPort.IntVal = 8080
		for _, ip := range ips {
			spec.IPFamilies = append(spec.IPFamilies, clusternet.FamilyOf(netip.MustParseAddr(ip)).Core())
		}
	})
	s.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Service"}
	return command.Change{Op: command.Create, Key: api.KeyOf(s), Object: s}
}

func slicesByFamily(w *controltest.World, name string) string {
	var all []string
	for _, s := range reconcile.Objects[*discoveryv1.EndpointSlice](w.Journal.Hub().List(sliceResource, "default")) {
		if s.Labels[discoveryv1.LabelServiceName] == name {
			var addresses []string
			for _, e := range s.Endpoints {
				addresses = append(addresses, e.Addresses...)
			}
			all = append(all, fmt.Sprint(s.AddressType, addresses))
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func TestAServiceHasSlicesForEachOfItsFamilies(t *testing.T) {
	runDualStack(t, func(w *controltest.World) {
		w.Must(serviceCreation("web", api.AnyClusterIP6, api.AnyClusterIP))
		runBackend(w, "web", "web-1", "10.244.0.5")
		if got, want := slicesByFamily(w, "web"), "IPv4[10.244.0.5] IPv6[]"; got != want {
			t.Errorf("before the pod has IPv6: got %s, want %s", got, want)
		}
		controltest.Update(w, defaultKey("pods", "web-1"), func(p *corev1.Pod) { p.Status.PodIPs = append(p.Status.PodIPs, corev1.PodIP{IP: "fd77:1::5"}) })
		if got, want := slicesByFamily(w, "web"), "IPv4[10.244.0.5] IPv6[fd77:1::5]"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if got := w.Get(defaultKey("endpoints", "web")).(*corev1.Endpoints).Subsets; len(got) != 1 || got[0].Addresses[0].IP != "fd77:1::5" {
			t.Errorf("the Endpoints are not those of the primary family: %v", got)
		}
		controltest.Update(w, defaultKey("services", "web"), func(s *corev1.Service) {
			s.Spec.ClusterIPs, s.Spec.IPFamilies = s.Spec.ClusterIPs[:1], s.Spec.IPFamilies[:1]
		})
		if got, want := slicesByFamily(w, "web"), "IPv6[fd77:1::5]"; got != want {
			t.Errorf("with a single family: got %s, want %s", got, want)
		}
	})
}

func TestIPv6ClusterIPsAreUniqueUntilTheRangeIsFull(t *testing.T) {
	runDualStack(t, func(w *controltest.World) {
		seen := map[netip.Addr]bool{}
		for i := range 13 { // 16 without the first, the last and the DNS address
			name := fmt.Sprint("s", i)
			w.Must(serviceCreation(name, api.AnyClusterIP, api.AnyClusterIP6))
			s := w.Get(defaultKey("services", name)).(*corev1.Service)
			ip := clusternet.IPv6.ClusterIP(s)
			if seen[ip] || !bothFamilies.Services6.Contains(ip) || s.Spec.ClusterIP != s.Spec.ClusterIPs[0] || s.Spec.ClusterIP == api.AnyClusterIP {
				t.Fatalf("%s got %v", name, s.Spec.ClusterIPs)
			}
			seen[ip] = true
		}
		for ip, want := range map[string]string{api.AnyClusterIP6: "fd77:2::/124 is taken", "FD77:2:0::1": "already allocated", "fd77:3::1": "not in the valid range"} {
			if err := w.Commit(serviceCreation("more", api.AnyClusterIP, ip)).Results[0].Err; err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", ip, err, want)
			}
		}
		w.Must(serviceCreation("ipv4", api.AnyClusterIP))
		published := w.Get(api.Key{Resource: "servicecidrs.networking.k8s.io", Name: "kubernetes"}).(*networkingv1.ServiceCIDR)
		if got, want := published.Spec.CIDRs, []string{"10.96.0.0/16", "fd77:2::/124"}; !slices.Equal(got, want) {
			t.Errorf("the ServiceCIDR has %v, want %v", got, want)
		}
	})
}

// When IPv6 is turned on, the agents restart in turn, and each confirms this in an annotation of its Node.
func TestNodesGetIPv6PodCIDRsAfterAllHaveRestarted(t *testing.T) {
	runDualStack(t, func(w *controltest.World) {
		key := func(name string) api.Key { return api.Key{Resource: "nodes", Name: name} }
		cidrs := func(name string) string { return fmt.Sprint(w.Get(key(name)).(*corev1.Node).Spec.PodCIDRs) }
		for i, name := range []string{"a", "b"} {
			cidr := fmt.Sprintf("10.244.%d.0/24", i)
			w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{PodCIDR: cidr, PodCIDRs: []string{cidr}}})
			controltest.Update(w, key(name), func(n *corev1.Node) {
				n.Status.DeclaredFeatures, n.Status.Conditions = features.Declared(), []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
			})
		}
		network := &troupev1.ClusterNetwork{
			TypeMeta: metav1.TypeMeta{APIVersion: troupev1.GroupVersion.String(), Kind: "ClusterNetwork"}, ObjectMeta: metav1.ObjectMeta{Name: clusternetwork.Key.Name},
		}
		network.Spec.SetOptions(bothFamilies)
		w.Must(command.Change{Op: command.Create, Key: clusternetwork.Key, Object: network})
		for _, name := range []string{"a", "b"} {
			if got := w.Get(clusternetwork.Key).(*troupev1.ClusterNetwork).Spec.Restarting; !slices.Equal(got, []string{name}) || cidrs("a") != "[10.244.0.0/24]" {
				t.Fatalf("%v restart, want %s; node a has %s", got, name, cidrs("a"))
			}
			controltest.Update(w, key(name), func(n *corev1.Node) { metav1.SetMetaDataAnnotation(&n.ObjectMeta, clusternet.Annotation, "ipv6") })
		}
		w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "c"}})
		for name, want := range map[string]string{"a": "[10.244.0.0/24 fd77:1::/64]", "b": "[10.244.1.0/24 fd77:1:0:1::/64]", "c": "[10.244.2.0/24 fd77:1:0:2::/64]"} {
			if got := cidrs(name); got != want {
				t.Errorf("node %s has %s, want %s", name, got, want)
			}
		}
	})
}
