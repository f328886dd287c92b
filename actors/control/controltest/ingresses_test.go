package controltest_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// Each node reports the status of its built-in ingress proxy as JSON in an annotation. The controller derives the
// Ingresses' addresses, their Events ("REASON×COUNT") and the output of "troupe why" from those reports.

const serving = `{"ports":[80,443]}`

func addIngressNode(w *controltest.World, name, address, status string) {
	n := w.Create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{ingressapi.NodeAnnotation: status}}}).DeepCopyObject().(*corev1.Node)
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: address}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	w.Must(command.Change{Op: command.Status, Key: api.KeyOf(n), Object: n})
}

func reportIngressStatus(w *controltest.World, node, status string) {
	controltest.Update(w, api.Key{Resource: "nodes", Name: node}, func(n *corev1.Node) { n.Annotations[ingressapi.NodeAnnotation] = status })
}

// addIngress creates an Ingress for shop.example.org/NAME, with the Service web as its backend.
func addIngress(w *controltest.World, namespace, name string, annotations map[string]string) api.Key {
	backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}}}
	return api.KeyOf(w.Put(&networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, Annotations: annotations},
		Spec: networkingv1.IngressSpec{Rules: []networkingv1.IngressRule{{Host: "shop.example.org", IngressRuleValue: networkingv1.IngressRuleValue{
			HTTP: &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{{Path: "/" + name, PathType: new(networkingv1.PathTypePrefix), Backend: backend}}},
		}}}},
	}))
}

func expectIngressAddresses(w *controltest.World, key api.Key, want string) {
	w.T.Helper()
	var got []string
	for _, i := range w.Get(key).(*networkingv1.Ingress).Status.LoadBalancer.Ingress {
		got = append(got, i.IP)
	}
	if strings.Join(got, " ") != want {
		w.T.Errorf("the status has %q, want %q", got, want)
	}
}

func expectIngressWhy(w *controltest.World, key api.Key, want string) {
	w.T.Helper()
	if got := w.Why(key); !strings.Contains(got, want) {
		w.T.Errorf("want %q in: %s", want, got)
	}
}

func TestStatusListsTheNodesThatServe(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "a", "192.0.2.1", serving)
		addIngressNode(w, "b", "192.0.2.2", `{"conflicts":{"80":"a host process"}}`)
		addIngressNode(w, "c", "192.0.2.3", `{"error":"troupe-ingress is missing"}`)
		shop := addIngress(w, "default", "shop", nil)
		expectIngressAddresses(w, shop, "192.0.2.1")
		expectIngressWhy(w, shop, "on node b, port 80 is not served because a host process uses it")
		expectIngressWhy(w, shop, "on node c, the proxy does not run: troupe-ingress is missing")
		if got, want := strings.Join(w.Reasons("default", "shop"), " "), "PortTaken×1 ProxyFailed×1"; got != want {
			t.Errorf("events: %q, want %q", got, want)
		}
		reportIngressStatus(w, "b", serving)
		expectIngressAddresses(w, shop, "192.0.2.1 192.0.2.2")

		// shop names no class, so Troupe stops serving it when another controller's IngressClass appears.
		w.Put(&networkingv1.IngressClass{ObjectMeta: metav1.ObjectMeta{Name: "nginx"}, Spec: networkingv1.IngressClassSpec{Controller: "k8s.io/ingress-nginx"}})
		expectIngressAddresses(w, shop, "")
		expectIngressWhy(w, shop, "set spec.ingressClassName to troupe or nginx")
	})
}

func TestAGatewaysPortsDoNotConcernIngresses(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "a", "192.0.2.1", `{"ports":[80,443],"conflicts":{"8080":"a host process"}}`)
		addIngressNode(w, "b", "192.0.2.2", `{"ports":[8080]}`)
		expectIngressAddresses(w, addIngress(w, "default", "shop", nil), "192.0.2.1")
		if got := w.Reasons("default", "shop"); len(got) > 0 {
			t.Errorf("events: %s, want none", got)
		}
	})
}

func TestAnotherControllersStatusStays(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "a", "192.0.2.1", serving)
		for name, annotations := range map[string]map[string]string{"classless": nil, "foreign": {"kubernetes.io/ingress.class": "nginx"}} {
			key := addIngress(w, "default", name, annotations)
			ing := w.Get(key).DeepCopyObject().(*networkingv1.Ingress)
			ing.Status.LoadBalancer.Ingress = []networkingv1.IngressLoadBalancerIngress{{IP: "198.51.100.7"}}
			w.Must(command.Change{Op: command.Status, Key: key, Object: ing})
			w.Fail("control/controllers/ingresses/default." + name)
			expectIngressAddresses(w, key, "198.51.100.7")
		}
	})
}

// The oldest Ingress owns the host, and shares it. It takes b's path. After its deletion, b owns the host without
// sharing it, so c in another namespace loses it.
func TestAnIngressLearnsThatItLostAPathOrAHost(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "a", "192.0.2.1", serving)
		oldest := addIngress(w, "default", "a", map[string]string{ingressapi.ShareAnnotation: "*"})
		addIngress(w, "default", "b", nil)
		addIngress(w, "kube-public", "c", nil)
		controltest.Update(w, oldest, func(ing *networkingv1.Ingress) { ing.Spec.Rules[0].HTTP.Paths[0].Path = "/b" })
		w.Delete(oldest)
		if got, want := strings.Join(append(w.Reasons("default", "b"), w.Reasons("kube-public", "c")...), " "), "PathTaken×1 HostTaken×1"; got != want {
			t.Errorf("events: %q, want %q", got, want)
		}
	})
}

// shop's auth-url points to a host that kube-public serves, which shop must allow with SSOAnnotation. The Event must
// name that annotation, but must not reveal the other namespace.
func TestAnEventHidesTheNamespaceThatServesALoginHost(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "a", "192.0.2.1", serving)
		login := w.Get(addIngress(w, "kube-public", "login", nil)).(*networkingv1.Ingress)
		shop := login.DeepCopy()
		shop.ObjectMeta = metav1.ObjectMeta{Namespace: "default", Name: "shop", Annotations: map[string]string{
			ingressapi.NginxPrefix + "auth-url": "https://" + login.Spec.Rules[0].Host + "/auth",
		}}
		shop.Spec.Rules[0].Host = "protected.example.org"
		w.Put(shop)
		w.Advance(11 * time.Second)
		var events string
		for _, r := range w.Journal.Hub().List("events", "default") {
			events += reconcile.Object(r).(*corev1.Event).Message + "\n"
		}
		if !strings.Contains(events, ingressapi.SSOAnnotation) || strings.Contains(events, "kube-public") {
			t.Errorf("events: %s", events)
		}
	})
}

func TestWhyAndEvents(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addIngressNode(w, "a", "192.0.2.1", serving)
		shop := addIngress(w, "default", "shop", map[string]string{ingressapi.NginxPrefix + "enable-opentelemetry": "true"})
		expectIngressWhy(w, shop, "has a problem: the Service web does not exist; annotation nginx.ingress.kubernetes.io/enable-opentelemetry is not supported and is ignored")
		// A missing Service causes an Event after 10 s.
		w.Advance(11 * time.Second)
		if got, want := strings.Join(w.Reasons("default", "shop"), " "), "ServiceNotFound×1 UnsupportedAnnotation×1"; got != want {
			t.Errorf("events: %q, want %q", got, want)
		}
		w.Create(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}, Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}},
		}})
		expectIngressWhy(w, shop, "no pod has the labels app=web")

		copied := addIngress(w, "kube-public", "copy", nil)
		expectIngressWhy(w, copied, "belongs to the older Ingress default/shop")
		if got, want := strings.Join(w.Reasons("kube-public", "copy"), " "), "HostTaken×1"; got != want {
			t.Errorf("events: %q, want %q", got, want)
		}
		expectIngressWhy(w, addIngress(w, "default", "lost", map[string]string{"kubernetes.io/ingress.class": "nginx"}), "for which there is no IngressClass")
	})
}

func TestAnIngressThatItsControllerIgnoresBecomesAProblem(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		w.Put(&networkingv1.IngressClass{ObjectMeta: metav1.ObjectMeta{Name: "nginx"}, Spec: networkingv1.IngressClassSpec{Controller: "k8s.io/ingress-nginx"}})
		shop := addIngress(w, "default", "shop", map[string]string{"kubernetes.io/ingress.class": "nginx"})
		expectIngressWhy(w, shop, "is waiting for the controller")
		w.Advance(time.Minute)
		expectIngressWhy(w, shop, "check that this controller runs")
	})
}
