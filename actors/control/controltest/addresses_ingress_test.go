package controltest_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// Annotations of kube-system pin the ingress to a floating (virtual) IP of the pool, and list the namespaces whose
// Services can use its other ports. One node, the holder, announces the address. The helpers are in addresses_test.go.

const pinnedAddress = "10.0.0.205"

func pinIngress(w *controltest.World, address, sharedWith string) {
	controltest.Update(w, floating.IngressSettingsKey, func(ns *corev1.Namespace) {
		metav1.SetMetaDataAnnotation(&ns.ObjectMeta, floating.IngressAddressAnnotation, address)
		metav1.SetMetaDataAnnotation(&ns.ObjectMeta, floating.IngressSharingAnnotation, sharedWith)
	})
	w.Advance(time.Second)
}

func requestPinnedAddress(w *controltest.World, namespace, name string, port int32, changes ...func(*corev1.ServiceSpec)) {
	svc := service(name, append(changes, loadBalancer)...)
	svc.Namespace, svc.Spec.LoadBalancerIP, svc.Spec.Selector, svc.Spec.Ports[0].Port = namespace, pinnedAddress, nil, port
	svc.Annotations = map[string]string{"metallb.io/allow-shared-ip": "key"}
	w.Create(svc)
	w.Advance(time.Second)
}

// reportProxy reports that a node's ingress proxy serves both ports.
func reportProxy(w *controltest.World, node string) {
	controltest.Update(w, nodeKey(node), func(n *corev1.Node) {
		n.Annotations[ingressapi.NodeAnnotation] = ingressapi.NodeStatus{Ports: []uint16{80, 443}}.Annotation()
	})
}

func wantAddressOwners(w *controltest.World, address string, want ...floating.Owner) {
	w.T.Helper()
	var got []floating.Owner
	for _, a := range floating.Read(w.Journal.Hub()).Allocations {
		if a.Address.String() == address {
			got = append(got, a.Owner)
		}
	}
	if !slices.Equal(got, want) {
		w.T.Errorf("%s belongs to %v, want %v", address, got, want)
	}
}

// runOnLAN starts the nodes leader, n2 and n3. The API takes the pool's first free address. wantAddressProblem checks
// that a Service has no address, an Event with the reason, and the text in the output of "troupe why".
func TestThePinnedIngressDisplacesAServiceButNotTheAPI(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, _ *lan) {
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		requestPinnedAddress(w, "default", "early", 22)
		pinIngress(w, pinnedAddress, "")
		wantAddressOwners(w, pinnedAddress, floating.Ingress)
		wantAddressProblem(w, "early", catalog.AddressTaken, "does not list default")

		pinIngress(w, "10.0.0.200", "") // admission refuses this, but an older server's does not
		wantAddressOwners(w, "10.0.0.200", floating.API)
		wantAddressOwners(w, pinnedAddress, floating.Ingress)

		pinIngress(w, "10.0.0.206", "")
		wantAddressOwners(w, "10.0.0.206", floating.Ingress)
		wantFloatingAddresses(w, "early", pinnedAddress)
	})
}

// During a migration, the old cluster still responds at the address.
func TestTheIngressKeepsItsAddressUntilThePinnedOneIsAvailable(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, l *lan) {
		l.set("10.0.0.2", "10.0.0.3", pinnedAddress)
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		reportProxy(w, "n2")
		site := newIngress("default", "shop", "", "shop.test")
		site.Spec.TLS = nil
		w.Put(site)
		w.Advance(time.Second)
		for _, c := range [][2]string{{"192.0.2.1", catalog.AddressNotInPool}, {pinnedAddress, catalog.AddressTaken}} {
			pinIngress(w, c[0], "")
			wantAddressOwners(w, "10.0.0.201", floating.Ingress)
			if events := strings.Join(w.Reasons("default", "shop"), " "); !strings.Contains(events, c[1]) {
				t.Errorf("the Ingress has the events %q, want %s; it %s", events, c[1], w.Why(api.KeyOf(site)))
			}
		}
		requestPinnedAddress(w, "default", "waiting", 22)
		l.set("10.0.0.2", "10.0.0.3")
		w.Advance(time.Minute)
		wantAddressOwners(w, pinnedAddress, floating.Ingress)
		wantAddressOwners(w, "10.0.0.201")
	})
}

func TestOnlyListedNamespacesShareTheIngressAddress(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, _ *lan) {
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		requestPinnedAddress(w, "default", "git", 22)
		pinIngress(w, pinnedAddress, "default, kube-public")
		requestPinnedAddress(w, "kube-public", "dns", 53)
		requestPinnedAddress(w, "kube-node-lease", "unlisted", 25)
		requestPinnedAddress(w, "default", "https", 443)
		wantAddressProblem(w, "https", catalog.AddressTaken, "port 443/TCP is reserved")
		requestPinnedAddress(w, "default", "same-port", 53)
		wantAddressProblem(w, "same-port", catalog.AddressTaken, "both use port 53/TCP")
		requestPinnedAddress(w, "default", "local", 54, func(s *corev1.ServiceSpec) {
			s.ExternalTrafficPolicy, s.HealthCheckNodePort = corev1.ServiceExternalTrafficPolicyLocal, 30054
		})
		wantAddressProblem(w, "local", catalog.AddressTaken, "externalTrafficPolicy: Cluster")
		wantAddressOwners(w, pinnedAddress, floating.Ingress, "service/default/git", "service/kube-public/dns")

		w.Delete(floating.Key) // the table is rebuilt
		w.Advance(time.Second)
		wantAddressOwners(w, pinnedAddress, floating.Ingress, "service/default/git", "service/kube-public/dns")

		controltest.Update(w, serviceKey("git"), func(s *corev1.Service) { s.Spec.Ports[0].Port = 80 })
		wantAddressOwners(w, pinnedAddress, floating.Ingress, "service/kube-public/dns")
		pinIngress(w, "", "")
		wantAddressOwners(w, pinnedAddress, floating.Ingress)
	})
}

func TestASharedIngressAddressPrefersANodeWithAProxy(t *testing.T) {
	runOnLAN(t, func(w *controltest.World, l *lan) {
		setPool(w, "leader", "10.0.0.200-10.0.0.209")
		pinIngress(w, pinnedAddress, "default")
		requestPinnedAddress(w, "default", "git", 22)
		wantHolder := func(when, want string) {
			t.Helper()
			if w.Advance(2 * time.Second); !slices.Equal(holders(w, pinnedAddress), []string{want}) {
				t.Errorf("%s, the holders are %v, want %s", when, holders(w, pinnedAddress), want)
			}
		}
		// The first node with the fewest addresses is chosen, and leader already holds the API's.
		wantHolder("without any proxy", "n2")
		reportProxy(w, "n3")
		wantHolder("with one proxy", "n3")
		reportProxy(w, "leader")
		l.set("10.0.0.2")
		wantHolder("after n3 has failed", "leader")
		if events := w.Reasons("default", "git"); strings.Contains(strings.Join(events, " "), catalog.AddressTaken) {
			t.Errorf("the Service has the events %v", events)
		}
	})
}
