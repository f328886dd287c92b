package ingress_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/netproxy/ingress/server"
)

// All namespaces share a node's proxy, so what one can make it hold is limited. site (fixture_test.go) builds an
// Ingress from rules such as "HOST/PATH" and "tls:HOST:SECRET". expect takes "REQUEST => STATUS". A namespace can have
// 20,000 rules, 4 MiB of text, and regular expressions with a total size of 50,000, of which a{900} takes 1,800.
// ann is an htpasswd line for ann:password, and open expects a 200 for http://shop/x.

// numbered returns n copies of format, with "#" replaced by 0 to n-1.
func numbered(format string, n int) (all []string) {
	for i := range n {
		all = append(all, strings.ReplaceAll(format, "#", fmt.Sprint(i)))
	}
	return all
}

// growths each make one part of a tenant's input n entries long. Costs that multiply show when two are combined.
var growths = []func(ing *networkingv1.Ingress, n int) []api.Object{
	growSpec("h#.example.org/"), growSpec("shop/p#"), growSpec("shop/same"), growSpec("/p#"), growSpec("*.d#.org/"), growSpec("shop/#a{5}(/|$)(.*)"),
	growSpec("tls::"), growSpec("tls::s"), growSpec("tls:t#.example.org:"), growSpec("tls:*.example.org:s#"),
	growAnnotation("allowlist-source-range", "2001:db8::#"), growAnnotation("cors-allow-origin", "https://o#.org"), growAnnotation(ingressapi.ShareAnnotation, "team-#"),
	func(ing *networkingv1.Ingress, n int) []api.Object {
		annotated(ing, numbered("unknown-#=1", n)...)
		return nil
	},
	func(ing *networkingv1.Ingress, n int) []api.Object {
		annotated(ing, "auth-secret=users")
		return []api.Object{secret("a/users", "auth", strings.Join(numbered("u#"+ann, n), "\n"))}
	},
	func(ing *networkingv1.Ingress, n int) []api.Object {
		annotated(ing, using("a-m"))
		return []api.Object{middleware("a/m", "stripPrefixRegex: {regex: ["+strings.Join(numbered("/p#", n), ",")+"]}")}
	},
	func(_ *networkingv1.Ingress, n int) (others []api.Object) {
		for _, name := range numbered("b/other-#", n) {
			others = append(others, site(name, "shop/same"))
		}
		return others
	},
}

func growSpec(rule string) func(*networkingv1.Ingress, int) []api.Object {
	return func(ing *networkingv1.Ingress, n int) []api.Object {
		more := site("", numbered(rule, n)...).Spec
		ing.Spec.Rules, ing.Spec.TLS = append(ing.Spec.Rules, more.Rules...), append(ing.Spec.TLS, more.TLS...)
		return nil
	}
}

func growAnnotation(name, entry string) func(*networkingv1.Ingress, int) []api.Object {
	return func(ing *networkingv1.Ingress, n int) []api.Object {
		annotated(ing, name+"="+strings.Join(numbered(entry, n), ","))
		return nil
	}
}

// allocated returns the bytes that the leader, a node and its proxy allocate for objects. Unlike
// time, they do not depend on the host's load.
func allocated(t *testing.T, objects ...api.Object) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	w := newWorld(t, append(objects, service("a/web"))...)
	for _, ing := range w.index.Served() {
		w.reasons(ing)
	}
	u := w.flush()
	if _, err := json.Marshal(u); err != nil {
		t.Fatal(err)
	}
	if err := server.New(server.Config{Log: slog.New(slog.DiscardHandler)}).Apply(u, nil); err != nil {
		t.Fatal(err)
	}
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// Sixteen times the input may allocate up to 32 times as much. Quadratic growth would be 256 times.
func TestCostGrowsNoFasterThanInput(t *testing.T) {
	const small, factor = 25, 16
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 0))
		parts, expressions := r.Perm(len(growths))[:5], r.IntN(2) == 0
		cost := func(n int) uint64 {
			ing := annotated(site("a/shop", "shop/", "default"), "enable-cors=true", fmt.Sprint("use-regex=", expressions))
			objects := []api.Object{ing}
			for _, part := range parts {
				objects = append(objects, growths[part](ing, n)...)
			}
			if excess := ingressapi.CostOf(ing).Excess(); excess != "" {
				t.Fatalf("seed %d: the input exceeds the limit of %s, so it is not translated", seed, excess)
			}
			return allocated(t, objects...)
		}
		if few, many := cost(small), cost(small*factor); many > 2*factor*few {
			t.Errorf("seed %d, parts %v: %d times the input allocates %d times as much", seed, parts, factor, many/few)
		}
	}
}

// These inputs multiply by their meaning, so only the limits bound them. The Ingress has an allowlist, so its hosts
// respond with 503 instead of falling through to an unprotected rule. A TLS entry without hosts counts as a rule for
// each host (500 × 500), and the redirect is copied into each rule (over 10 MB). An expression with \pL has a size of
// over 100.
func TestAnIngressBeyondTheLimitIsCheapAndClosed(t *testing.T) {
	hosts := numbered("h#/", 500)
	for name, ing := range map[string]*networkingv1.Ingress{
		"hosts times certificates": site("a/big", slices.Concat(hosts, numbered("tls::s#", 500))...),
		"rules times text":         annotated(site("a/big", hosts...), "permanent-redirect=https://b/"+strings.Repeat("x", 20_000)),
		"repetitions":              annotated(site("a/big", numbered("h0/#a{900}", 500)...), "use-regex=true"),
		"Unicode classes":          annotated(site("a/big", numbered(`h0/#\pL{20}`, 500)...), "use-regex=true"),
	} {
		t.Run(name, func(t *testing.T) {
			if bytes := allocated(t, ing.DeepCopy()); bytes > 32<<20 {
				t.Errorf("the Ingress allocates %d MiB, want at most 32", bytes>>20)
			}
			s := serve(t, site("a/older", "shop/", "h0/"))
			if s.index.CheckLimit(ing) == nil {
				t.Error("the API would admit it")
			}
			s.put(annotated(ing, "allowlist-source-range=10.0.0.0/8"), site("a/newer", "new/"))
			s.expect(open, "GET http://new/ => 200", "GET https://h0/ => 503")
			s.expectProblems("a/big", "LimitExceeded")
			if err := s.index.CheckLimit(ing); err != nil {
				t.Errorf("an edit that adds nothing, such as removing a finalizer, is refused: %v", err)
			}
		})
	}
}

// The expressions of b/big have a size of over 50 × 1,800 = 90,000. Neither Ingress names a host, so the 503 rule of
// b/big gets only the requests that a/shop does not match.
func TestAnIngressBeyondTheLimitClosesNoOtherNamespacesRoutes(t *testing.T) {
	big := annotated(site("b/big", numbered("/#a{900}", 50)...), "use-regex=true", "allowlist-source-range=10.0.0.0/8")
	s := serve(t, big, site("a/shop", "/x"))
	s.expect(open, "GET http://shop/y => 503")
}

// A password file can have 128 KiB. That limit halves until all files would fit into 4 MiB, so it drops to 64 KiB with
// the 33rd. Each file here has about 100 KB, so even the first is then rejected.
func TestANamespacesPasswordsAreBounded(t *testing.T) {
	w, file := newWorld(t), strings.Join(numbered("u#"+ann, 2500), "\n")
	for i, name := range numbered("s#", 50) {
		w.put(secret("a/"+name, "auth", file), annotated(site("a/"+name, name+"/"), "auth-secret="+name))
		if w.flush(); len(w.passwords)*len(file) > ingressapi.NamespaceLimit.Bytes || i < 32 && len(w.passwords) != i+1 {
			t.Fatalf("%d of %d files are loaded", len(w.passwords), i+1)
		}
	}
	if got := w.reasons(w.index.Served()[0]); !strings.Contains(got, "InvalidSecret") {
		t.Errorf("got the problems %q, want InvalidSecret", got)
	}
}

// A TLS Secret can have 64 KiB. That limit halves until all Secrets that the namespace refers to would fit into 64 MiB.
// Namespace a starts with 1 + 1,023 references, which just fit. The 1,025th lowers its limit to 32 KiB, which excludes
// its Secret of 40 KiB. Namespace b is not affected.
func TestANamespacesCertificatesAreBounded(t *testing.T) {
	large, shop := strings.Repeat("x", 40<<10), site("a/shop", "tls:shop:large")
	w := newWorld(t, shop, secret("a/large", "tls.crt", large), secret("a/s0", "tls.crt", "small"),
		site("b/blog", "tls:blog:large"), secret("b/large", "tls.crt", large), site("a/many", numbered("tls:h#:s#", 1023)...))
	expect := func(want ...string) {
		t.Helper()
		w.flush()
		if got := slices.Sorted(maps.Keys(w.certificates)); !slices.Equal(got, want) {
			t.Errorf("the table has the certificates %q, want %q", got, want)
		}
	}
	expect("a/large", "a/s0", "b/large")
	w.put(site("a/more", "tls:more:more"))
	expect("a/s0", "b/large")
	if got := w.reasons(shop); got != "LimitExceeded" {
		t.Errorf("got the problems %q, want LimitExceeded", got)
	}
	w.remove(site("a/more"))
	expect("a/large", "a/s0", "b/large")
}

// Checking one such hash would occupy a CPU for minutes or days. The file's other users can still log in.
func TestExpensivePasswordHashesAreNotChecked(t *testing.T) {
	for _, hash := range []string{"$2y$31$" + strings.Repeat("a", 53), "$6$rounds=999999999$salt$hash", "$6$rounds=999999999$hash"} {
		s := serve(t, secret("a/users", "auth", "bob:"+hash+"\n"+ann), annotated(site("a/shop", "shop/"), "auth-secret=users"))
		s.expect("GET http://bob:x@shop/ => 401", "GET http://ann:password@shop/ => 200")
		s.expectProblems("a/shop", "InvalidSecret")
	}
}

// A site counts as three rules: its host, its path and its certificate. Plus(one, 5000) adds 5,000 such sites.
func TestANamespaceCanHave5000SitesWithCertificates(t *testing.T) {
	one := ingressapi.CostOf(site("a/shop", "shop.example.org/", "tls:shop.example.org:shop"))
	if excess := one.Plus(one, 5000).Excess(); excess != "" {
		t.Errorf("they exceed the limit of %s", excess)
	}
}
