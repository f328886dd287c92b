package feed_test

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// A feed is the stream of objects that a server sends to one worker node. The fixtures are in remote_test.go: h is the
// committed state, s a server, and m the worker.
//
// publish passes changes of h to the server. Each expect lists the names in the worker's replica, m.Hub(). Calling
// follow again with the same directory restarts the worker from its saved replica.

func tlsIngress(name, class, secret string) *networkingv1.Ingress {
	return &networkingv1.Ingress{
		TypeMeta:   metav1.TypeMeta{APIVersion: "networking.k8s.io/v1", Kind: "Ingress"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       networkingv1.IngressSpec{IngressClassName: &class, TLS: []networkingv1.IngressTLS{{SecretName: secret}}},
	}
}

func TestANodeSeesOnlyServedIngressesAndTheirSecrets(t *testing.T) {
	h, dir := newHistory(t), t.TempDir()
	// The ingress proxy responds to ACME challenges from this ConfigMap.
	challenges := configMap(ingressapi.Challenges.Name, "x")
	challenges.Namespace = ingressapi.Challenges.Namespace
	h.set(node("n1", ""), secret("a", "1"), secret("b", "1"), secret("c", "1"), challenges, tlsIngress("foreign", "nginx", "c"))
	s := h.serve("s1", bookmarkInterval)
	m := follow(t, "n1", dir, s)
	expect := func(when string, want ...string) {
		t.Helper()
		publish(h, s)
		must.Eventually(t, time.Minute, "the node has caught up", func() bool { return m.Status().At == feed.Position{Epoch: h.state.Epoch(), Seq: h.state.Seq()} })
		var got []string
		for _, resource := range []string{ingressapi.Ingresses, api.Secrets, api.ConfigMaps} {
			for _, r := range m.Hub().List(resource, "") {
				got = append(got, r.Key.Name)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s, the node has %v, want %v", when, got, want)
		}
	}
	// The only Ingress belongs to nginx, so the node needs neither it, nor its Secret c, nor the challenges.
	expect("at first")
	h.set(tlsIngress("shop", "", "a"))
	expect("with an Ingress", "shop", "a", challenges.Name)

	m.Close()
	h.set(tlsIngress("shop", "", "b"))
	m = follow(t, "n1", dir, s)
	expect("after a change during a restart", "shop", "b", challenges.Name)

	class := &networkingv1.IngressClass{TypeMeta: metav1.TypeMeta{APIVersion: "networking.k8s.io/v1", Kind: "IngressClass"}, ObjectMeta: metav1.ObjectMeta{Name: "nginx"}}
	// With another controller's IngressClass, Troupe no longer serves the Ingress that has no class.
	h.set(class)
	expect("beside another controller")
	h.remove(class)
	expect("without the other controller", "shop", "b", challenges.Name)

	off := node("n1", "")
	off.Annotations = map[string]string{ingressapi.NodeAnnotation: ingressapi.NodeStatus{Disabled: true}.Annotation()}
	h.set(off)
	expect("with the ingress turned off")
	h.set(node("n1", ""))
	expect("with the ingress turned on", "shop", "b", challenges.Name)
	h.remove(tlsIngress("shop", "", ""))
	expect("after the deletion")
}

// The view version selects the kinds in a feed. An agent that requests none gets version 3, which includes Ingresses
// and their Secrets.
func TestTheDefaultViewIsTheOldestSupported(t *testing.T) {
	h := newHistory(t)
	h.set(node("n1", ""), secret("a", "1"), tlsIngress("shop", "", "a"))
	conn, err := h.serve("s1", bookmarkInterval).dial("n1")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream, err := messages.NewFeedsClient(conn).FollowFeed(metadata.NewOutgoingContext(t.Context(), nil), &messages.FollowFeed{Node: "n1"})
	if err != nil {
		t.Fatal(err)
	}
	if base, err := stream.Recv(); err != nil || base.GetView() != 3 || len(base.GetChanges()) != 3 {
		t.Errorf("got view %d with %d objects (%v), want view 3 with 3 objects", base.GetView(), len(base.GetChanges()), err)
	}
}

// Troupe's ingress proxy supports Traefik's Middleware resources. A node gets only the Secret that the Middleware
// currently names.
func TestANodeSeesMiddlewaresAndTheirSecrets(t *testing.T) {
	login := func(secret string) *api.Custom {
		m := &api.Custom{Resource: ingressapi.Middlewares}
		m.Object = map[string]any{"apiVersion": "traefik.io/v1alpha1", "kind": "Middleware", "spec": map[string]any{"basicAuth": map[string]any{"secret": secret}}}
		m.SetNamespace("default")
		m.SetName("login")
		return m
	}
	h, dir := newHistory(t), t.TempDir()
	h.set(node("n1", ""), secret("a", "1"), secret("b", "1"), login("a"))
	s := h.serve("s1", bookmarkInterval)
	m := follow(t, "n1", dir, s)
	expect := func(want ...string) {
		t.Helper()
		publish(h, s)
		must.Eventually(t, time.Minute, "the node has caught up", func() bool { return m.Status().At == feed.Position{Epoch: h.state.Epoch(), Seq: h.state.Seq()} })
		var got []string
		for _, r := range slices.Concat(m.Hub().List(ingressapi.Middlewares, ""), m.Hub().List(api.Secrets, "")) {
			got = append(got, r.Key.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("the node has %v, want %v", got, want)
		}
	}
	expect("login", "a")
	h.set(login("b"))
	expect("login", "b")
	m.Close()
	m = follow(t, "n1", dir, s)
	expect("login", "b")
	h.remove(login(""))
	expect()
}
