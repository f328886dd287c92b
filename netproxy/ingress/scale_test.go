package ingress_test

import (
	"fmt"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
)

// A world (fixture_test.go) holds objects, each newer than the last. site("NAMESPACE/NAME", "HOST/PATH") is an Ingress,
// and reasons checks one and returns its problems.

// worldWithSharedHost returns a world with n Ingresses that each have one path of the same host.
func worldWithSharedHost(t testing.TB, n int) (*world, []*networkingv1.Ingress) {
	w, all := newWorld(t, service("a/web")), make([]*networkingv1.Ingress, n)
	for i := range all {
		all[i] = site(fmt.Sprint("a/site-", i), fmt.Sprint("shop/", i))
		w.put(all[i])
	}
	return w, all
}

func TestCheckingAnIngressDoesNotVisitTheOthersOfItsHost(t *testing.T) {
	allocations := func(n int) float64 {
		w, all := worldWithSharedHost(t, n)
		return testing.AllocsPerRun(20, func() { w.reasons(all[n-1]) })
	}
	if few, many := allocations(10), allocations(1000); many > 2*few {
		t.Errorf("%.0f allocations among 10 Ingresses, and %.0f among 1,000; want at most twice as many", few, many)
	}
}

// Both paths of late are the same prefix as that of all[1]. They must not conflict with each other.
func TestAPathIsFreedWithItsIngress(t *testing.T) {
	w, all := worldWithSharedHost(t, 3)
	late := site("a/late", "shop/1/", "shop/1")
	if w.put(late); w.reasons(late) != "PathTaken" || w.reasons(all[1]) != "" {
		t.Errorf("the newer Ingress has %q, and the older %q; want PathTaken and no problem", w.reasons(late), w.reasons(all[1]))
	}
	if w.remove(all[1]); w.reasons(late) != "" {
		t.Errorf("after the deletion: %q; want no problem", w.reasons(late))
	}
}

// BenchmarkOneHost checks all Ingresses and computes the table, as a new leader and a starting node do.
func BenchmarkOneHost(b *testing.B) {
	for _, n := range []int{500, 5000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				w, all := worldWithSharedHost(b, n)
				for _, ing := range all {
					w.reasons(ing)
				}
				w.flush()
			}
		})
	}
}
