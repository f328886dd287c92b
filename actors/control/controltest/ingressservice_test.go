package controltest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressnet"
)

// The Service kube-system/troupe-ingress leads to the built-in ingress proxies. It also records the port claim: the
// ports that the ingress reserves on the nodes, and exceptions for namespaces that used a port first.
// expectBalancerIngress checks each Service's addresses, followed by its Events as "REASON×COUNT".
//
// addIngressNode (ingresses_test.go) adds a node with its address and its proxy's status: serving means ports 80 and
// 443, and "" that there is no report yet. service (services_test.go) uses port 80 in the namespace default. A
// LoadBalancer Service gets the address of each node on which its port is free.

// expectPortClaim checks the reserved ports and their exceptions, as in "[80 443]443=NAMESPACE".
func expectPortClaim(w *controltest.World, want string) {
	w.T.Helper()
	c := ingressnet.ClaimOf(w.Get(ingressnet.Service))
	if got := fmt.Sprint(c.Ports, c.Annotation()); got != want {
		w.T.Errorf("the claim is %q, want %q", got, want)
	}
}

func TestTheIngressServiceExistsWhileThereIsAnIngress(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		const resource = "endpointslices.discovery.k8s.io"
		addIngressNode(w, "n1", "192.0.2.1", serving)
		addIngressNode(w, "n2", "192.0.2.2", `{"ports":[443]}`)
		expectPortClaim(w, "[]")
		shop := addIngress(w, "default", "shop", nil)
		w.Delete(ingressnet.Service)
		expectPortClaim(w, "[80 443]")
		for name, want := range map[string]int{"http": 1, "https": 2} {
			slice := w.Get(api.Key{Resource: resource, Namespace: "kube-system", Name: "troupe-ingress-" + name}).(*discoveryv1.EndpointSlice)
			if len(slice.Endpoints) != want {
				t.Errorf("%s has the endpoints %v", name, slice.Endpoints)
			}
		}
		expectIngressWhy(w, ingressnet.Service, "routes to the nodes' ingress proxies")
		w.Delete(shop)
		if left := append(w.Names("services", "kube-system"), w.Names(resource, "kube-system")...); len(left) > 0 {
			t.Errorf("%v remain", left)
		}

		own := w.Create(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "troupe-ingress"}, Spec: service("own").Spec})
		addIngress(w, "default", "shop", nil)
		if now := w.Get(ingressnet.Service); now.GetResourceVersion() != own.GetResourceVersion() {
			t.Errorf("a user's Service became %v", now)
		}
	})
}

func TestTheIngressKeepsItsPortsWhileNoProxyListens(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "n1", "192.0.2.1", `{"error":"crashed"}`)
		w.Create(service("older", loadBalancer, func(s *corev1.ServiceSpec) { s.Ports[0].Port = 81 }))
		w.Advance(time.Second)
		shop := addIngress(w, "default", "shop", nil)
		controltest.Update(w, defaultKey("services", "older"), func(s *corev1.Service) { s.Spec.Ports[0].Port = 80 })
		w.Create(service("external", externalIP("192.0.2.2", 443)))
		addIngressNode(w, "n2", "192.0.2.2", "")
		expectBalancerIngress(w, "a node has joined", map[string]string{"older": "PortTaken×1", "external": "PortTaken×1"})
		expectServiceWhy(w, "external", "192.0.2.2:443/TCP is not forwarded: the built-in ingress keeps this port on node n2")
		reportIngressStatus(w, "n2", `{"disabled":true}`)
		expectBalancerIngress(w, "it is turned off on n2", map[string]string{"older": "192.0.2.2 PortTaken×1"})
		w.Delete(shop)
		expectBalancerIngress(w, "there is no Ingress", map[string]string{"older": "192.0.2.1 192.0.2.2 PortTaken×1"})
	})
}

// An exception outlasts its Service by some minutes, so that another ingress controller can be reinstalled.
func TestTheIngressYieldsToTheNamespaceThatHadAPortFirst(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "n1", "192.0.2.1", "")
		w.Create(service("edge", loadBalancer))
		runBackend(w, "edge", "edge", "10.244.0.2", func(p *corev1.Pod) { p.Spec.Containers[0].Ports[0].HostPort = 443 })
		addIngress(w, "default", "shop", nil)
		expectPortClaim(w, "[80 443]443=default,80=default")
		w.Delete(defaultKey("services", "edge"))
		w.Advance(2 * time.Minute)
		w.Create(service("again", loadBalancer))
		addIngressNode(w, "n2", "192.0.2.2", "")
		if got := balancerIngress(w, "again"); !strings.HasPrefix(got, "192.0.2.1 192.0.2.2") {
			t.Errorf("the reinstalled controller has %q", got)
		}
		w.Delete(defaultKey("services", "again"))
		// An unused exception expires after 10 minutes. The pod's hostPort still uses the one for 443.
		w.Advance(12 * time.Minute)
		expectPortClaim(w, "[80 443]443=default")
	})
}

// This is the state after an upgrade, or after the Service was deleted.
func TestAServedIngressPortGetsNoException(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "n1", "192.0.2.1", serving)
		w.Create(service("balancer", loadBalancer))
		w.Create(service("external", externalIP("192.0.2.1", 443)))
		addIngress(w, "default", "shop", nil)
		expectPortClaim(w, "[80 443]")
	})
}
