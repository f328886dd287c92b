package ingress_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

// A Plan computes the proxy's routing table from API objects, which a world (fixture_test.go) feeds to it, oldest
// first. site("NAMESPACE/NAME", RULE...) is an Ingress, where a rule is "HOST/PATH", "=HOST/PATH" for an exact path,
// "default" or "tls:HOST:SECRET". expectRules lists a host's rules in the order of matching. Each is written as
// "NAMESPACE/NAME PATH". The backend is the Service web, whose port http has the target port 8080, and the plan is for
// node n1.

// Exact paths come first, and then longer prefixes. /cart and /cart/ are the same prefix, so the older Ingress wins.
// For unknown hosts (""), an Ingress with nothing but a default backend wins even if it is younger.
func TestRulesAreOrderedBySpecificityAndAge(t *testing.T) {
	younger := site("a/younger", "shop/cart/", "shop/cart/items", "=shop/cart")
	w := newWorld(t, service("a/web"), site("a/older", "default", "shop/", "shop/cart"), younger, site("b/fallback", "default"))
	w.expectRules("shop", "a/younger /cart", "a/younger /cart/items", "a/older /cart", "a/younger /cart/", "a/older /", "a/older default")
	w.expectRules("", "b/fallback default", "a/older default")
	if got := w.reasons(younger); got != "PathTaken" {
		t.Errorf("got the problems %q, want only the conflict with the older Ingress", got)
	}
}

// A wildcard also owns the hosts below it, unless they have an older owner. ShareAnnotation lists the other namespaces
// that can use them.
func TestTheOldestNamespaceOwnsAHost(t *testing.T) {
	wildcard, intruder := site("a/wildcard", "*.example.org/"), site("b/intruder", "shop.example.org/cart")
	w := newWorld(t, service("b/web"), site("c/early", "blog.example.org/"), wildcard, intruder)
	w.expectRules("blog.example.org", "c/early /")
	w.expectRules("shop.example.org")
	if got := w.reasons(intruder); got != "HostTaken" {
		t.Errorf("got the problems %q, want only the conflict with the older Ingress", got)
	}
	w.put(annotated(wildcard.DeepCopy(), ingressapi.ShareAnnotation+"=x, b"))
	w.expectRules("shop.example.org", "b/intruder /cart")
	w.put(wildcard)
	w.expectRules("shop.example.org")
	w.remove(wildcard)
	w.expectRules("shop.example.org", "b/intruder /cart")
}

// An Ingress without a class is served only while no other controller has an IngressClass.
func TestClasses(t *testing.T) {
	const legacy = "kubernetes.io/ingress.class="
	own := site("a/own", "h/own")
	own.Spec.IngressClassName = new("troupe")
	w := newWorld(t, own, site("a/none", "h/none"), annotated(site("a/nginx", "h/nginx"), legacy+"nginx"))
	w.expectRules("h", "a/none /none", "a/own /own")
	w.put(class("nginx", "k8s.io/ingress-nginx"))
	w.expectRules("h", "a/own /own")
	w.put(class("troupe", "example.org/other"))
	if w.expectRules("h"); !w.plan.Empty() || w.plan.Listeners() != nil {
		t.Error("the plan has listeners without a served Ingress")
	}
	w.remove(class("troupe", ""))
	w.put(class("nginx", ingressapi.Controller))
	w.expectRules("h", "a/nginx /nginx", "a/none /none", "a/own /own")
}

// A TLS entry without a Secret name uses tls-HOST. The table has only the Secrets that are in use.
func TestCertificates(t *testing.T) {
	w := newWorld(t, site("a/shop", "shop.example.org/", "plain/", "tls:shop.example.org:"), site("b/blog", "blog.example.org/", "tls:*.example.org:wildcard"),
		secret("b/wildcard", corev1.TLSCertKey, "W"), secret("a/unused", corev1.TLSCertKey, "U"))
	w.flush()
	if shop := w.hosts["shop.example.org"]; !shop.Rules[0].RequireHTTPS || shop.Certificates != nil || w.hosts["plain"].Rules[0].RequireHTTPS {
		t.Errorf("without its Secret: %+v; want HTTPS required only for shop, which has no certificate", w.hosts)
	}
	for _, chain := range []string{"first", "renewed"} {
		w.put(secret("a/tls-shop.example.org", corev1.TLSCertKey, chain))
		w.flush()
		if got := w.certificates[w.hosts["shop.example.org"].Certificates[0]]; string(got.Chain) != chain {
			t.Errorf("got the certificate %q, want %q", got.Chain, chain)
		}
	}
	if got := slices.Sorted(maps.Keys(w.certificates)); !slices.Equal(got, []string{"a/tls-shop.example.org", "b/wildcard"}) {
		t.Errorf("certificates: %v; want only the two in use", got)
	}
}

// Any other address may lead back to a proxy, and is marked External. That includes .1, the node's own.
func TestOnlyPodAddressesAreExemptFromLoopDetection(t *testing.T) {
	node := &corev1.Node{ObjectMeta: meta("/n1"), Spec: corev1.NodeSpec{PodCIDR: "10.244.1.0/24"}}
	w := newWorld(t, node, service("a/web"), site("a/shop", "shop/"), slice("a/web-1", "10.96.0.7", "10.244.1.0", "10.244.1.1", "10.244.1.2", "10.244.2.1", "192.0.2.1"))
	before := w.flush().LoopID
	for _, e := range w.backends["a/web:http"].Endpoints {
		if e.External == (e.Address.Addr().String() == "10.244.1.2") {
			t.Errorf("wrong loop detection for endpoint %+v", e)
		}
	}
	if w.put(&corev1.Namespace{ObjectMeta: meta("/kube-system")}); w.flush().LoopID == before {
		t.Errorf("the loop ID %s does not depend on the cluster", before)
	}
}

// In endpoints, "!" marks an unready one and "-" a terminating one, which is used only if none is ready. Loopback,
// link-local and non-IP addresses are ignored. want prints {Address Terminating External Source MinConnect}, and
// routed is whether the pod 10.0.0.1 is a ready endpoint. Pods are named after their IPs. There is no Node with a pod
// CIDR, so all addresses are External.
func TestEndpoints(t *testing.T) {
	pod := &corev1.Pod{ObjectMeta: meta("a/10.0.0.1")}
	w := newWorld(t, service("a/web"), site("a/shop", "shop/"), pod)
	for _, c := range []struct {
		endpoints, want string
		routed          bool
	}{
		{"10.0.0.1 10.0.0.2! 10.0.0.3- 127.0.0.1 169.254.0.1 example.org", "[{10.0.0.1:8080 false true invalid IP 0s}]", true},
		{"10.0.0.1- 10.0.0.2!", "[{10.0.0.1:8080 true true invalid IP 0s}]", false},
		{"10.0.0.2", "[{10.0.0.2:8080 false true invalid IP 0s}]", false},
	} {
		w.put(slice("a/web-1", strings.Fields(c.endpoints)...))
		w.flush()
		if got := fmt.Sprint(w.backends["a/web:http"].Endpoints); got != c.want || w.plan.Routes("10.0.0.1") != c.routed || !w.plan.WasEndpoint(api.KeyOf(pod)) {
			t.Errorf("%s: got %s, routed %t; want %s, %t, and the pod remembered", c.endpoints, got, w.plan.Routes("10.0.0.1"), c.want, c.routed)
		}
	}
	if w.remove(pod); w.plan.WasEndpoint(api.KeyOf(pod)) {
		t.Error("a deleted pod is remembered")
	}
}

func TestAnInvalidExpressionDoesNotExposeAProtectedPath(t *testing.T) {
	admin := annotated(site("a/admin", "shop/admin(?!/health)"), "use-regex=true", "allowlist-source-range=10.0.0.0/8")
	w := newWorld(t, service("a/web"), site("a/shop", "shop/"), admin)
	w.flush()
	if rule := w.hosts["shop"].Rules[0]; rule.Status != 503 || rule.Match.Path != "(?i)/admin" || w.reasons(admin) != "InvalidPath" {
		t.Errorf("problems %q, rule %+v; want InvalidPath, and 503 for /admin", w.reasons(admin), rule)
	}
}

// Holder names the pod or LoadBalancer Service to which the proxy on n1 must leave port 80. older means that it was
// created before the Ingress, and previous is the last result of Holder. Either lets a LoadBalancer hold the port
// although its status lacks n1's address, as happens while the Service is new or the node restarts.
func TestPortHolders(t *testing.T) {
	nodes := func() (all []*corev1.Node) {
		for _, n := range []string{"1", "2"} {
			all = append(all, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n" + n}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Address: "192.0.2." + n}}}})
		}
		return all
	}
	balancer := func(addresses ...string) *corev1.Service {
		s := service("b/edge")
		s.Spec.Type = corev1.ServiceTypeLoadBalancer
		for _, ip := range addresses {
			s.Status.LoadBalancer.Ingress = append(s.Status.LoadBalancer.Ingress, corev1.LoadBalancerIngress{IP: ip})
		}
		return s
	}
	pod := func(phase corev1.PodPhase) *corev1.Pod {
		ports := []corev1.ContainerPort{{HostPort: 80, Protocol: corev1.ProtocolTCP}}
		return &corev1.Pod{ObjectMeta: meta("b/edge"), Spec: corev1.PodSpec{Containers: []corev1.Container{{Ports: ports}}}, Status: corev1.PodStatus{Phase: phase}}
	}
	const edge = "the Service b/edge"
	for name, c := range map[string]struct {
		other          api.Object
		older          bool
		previous, want string
	}{
		"a pending pod":                    {other: pod(corev1.PodPending), want: "the hostPort of pod b/edge"},
		"a finished pod":                   {other: pod(corev1.PodSucceeded)},
		"a balancer on this node":          {other: balancer("192.0.2.1"), want: edge},
		"an older pending balancer":        {other: balancer(), older: true, want: edge},
		"a younger pending balancer":       {other: balancer()},
		"a balancer that had the port":     {other: balancer("192.0.2.2"), previous: edge, want: edge},
		"a balancer with its own address":  {other: balancer("192.0.2.200"), older: true},
		"a Service that is not a balancer": {other: service("b/edge"), older: true},
	} {
		objects := []api.Object{site("a/shop", "shop/"), c.other}
		if c.older {
			slices.Reverse(objects)
		}
		w := newWorld(t, objects...)
		if got := w.plan.Holder(80, c.previous, nodes); got != c.want || w.plan.Holder(443, "", nodes) != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// TestUpdatesAddUpToTheWholeTable compares the sum of incremental updates with a new plan's table. A namespace's
// regular expressions can have a total size of 50,000, and the Ingresses big and large each take about 20 × 1,800.
func TestUpdatesAddUpToTheWholeTable(t *testing.T) {
	for seed := range uint64(40) {
		r := rand.New(rand.NewPCG(seed, 0))
		pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
		w := newWorld(t)
		for step := range 100 {
			namespace, host := pick("a/", "b/"), pick("x.org", "y.org", "*.org", "")
			o := []api.Object{
				annotated(site(namespace+pick("i", "j"), host+pick("/", "/p"), pick("default", "tls:"+host+":s", "y.org/q")), pick("auth-secret=s", ingressapi.ShareAnnotation+"=*", "app-root=/")),
				site(namespace+"k", host+"/"),
				service(namespace + "web"),
				slice(namespace+pick("web-1", "web-2"), pick("10.0.0.1", "10.0.0.1-"), pick("10.0.0.2", "10.0.0.3!")),
				secret(namespace+"s", pick("auth", corev1.TLSCertKey), pick("1", "2")),
				class("other", pick("example.org/other", ingressapi.Controller, ingressapi.Controller)),
				annotated(site(namespace+"l", host+"/l"), pick(using("a-m"), using("b-m", "a-n"), "auth-url=http://web.a.svc", "auth-url=http://example.org")),
				middleware(namespace+pick("m", "n"), pick("basicAuth: {secret: s}", "chain: {middlewares: [{name: m}]}", "forwardAuth: {address: 'http://web.b'}", "plugin: {}")),
				policy(namespace+"deny", pick("policyTypes: [Egress]", "policyTypes: [Ingress]")),
				annotated(site(namespace+pick("big", "large"), slices.Repeat([]string{host + "/a{900}"}, 20)...), "use-regex=true"), // two exceed the limit
			}[r.IntN(10)]
			if r.IntN(4) == 0 {
				w.remove(o)
			} else {
				w.put(o)
			}
			if r.IntN(2) == 0 {
				continue
			}
			w.flush()
			fresh := newWorld(t, slices.Collect(maps.Values(w.objects))...)
			fresh.flush()
			if !reflect.DeepEqual([]any{w.hosts, w.backends, w.certificates, w.chains, w.passwords, w.plan.Routes("10.0.0.1")},
				[]any{fresh.hosts, fresh.backends, fresh.certificates, fresh.chains, fresh.passwords, fresh.plan.Routes("10.0.0.1")}) {
				t.Fatalf("seed %d, step %d:\n%+v %v %v\nwant\n%+v %v %v", seed, step, w.hosts, w.backends, w.certificates, fresh.hosts, fresh.backends, fresh.certificates)
			}
			if whole, _ := w.plan.Flush(true); len(whole.Hosts) != len(w.hosts) ||
				!reflect.DeepEqual([]any{whole.Backends, whole.Certificates, whole.Chains, whole.Passwords}, []any{w.backends, w.certificates, w.chains, w.passwords}) {
				t.Fatalf("seed %d, step %d: a reset has %+v", seed, step, whole)
			}
		}
	}
}

func TestAnUpdateHoldsOnlyWhatChanged(t *testing.T) {
	w := newWorld(t, service("a/web"), slice("a/web-1", "10.0.0.1"))
	for i := range 100 {
		w.put(site(fmt.Sprint("a/site", i), fmt.Sprint("site", i, "/")))
	}
	w.flush()
	w.put(site("a/new", "new/"), site("a/site1", "site1/"))
	if u := w.flush(); len(u.Hosts) != 1 || len(u.Backends) != 0 {
		t.Errorf("a new route changes %d hosts and %d backends", len(u.Hosts), len(u.Backends))
	}
	w.put(slice("a/web-1", "10.0.0.2"))
	if u := w.flush(); len(u.Hosts) != 0 || len(u.Backends) != 1 {
		t.Errorf("a new endpoint changes %d hosts and %d backends", len(u.Hosts), len(u.Backends))
	}
}
