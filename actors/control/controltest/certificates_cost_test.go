package controltest_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/api/certificate"
)

// The test counts allocations, which do not depend on the machine's load. Its Ingresses decline
// their certificates, so that signing does not hide the cost of deciding.
func TestCertificateCostGrowsWithTheInput(t *testing.T) {
	put := func(w certificateWorld, name string, hosts ...string) {
		ing := newIngress("default", name, "", hosts...)
		ing.Spec.TLS, ing.Annotations = []networkingv1.IngressTLS{{}}, map[string]string{certificate.IssuerAnnotation: "none"}
		w.Put(ing)
	}
	for name, load := range map[string]func(w certificateWorld, n int){
		"hosts of one Ingress": func(w certificateWorld, n int) {
			var hosts []string
			for i := range n {
				hosts = append(hosts, fmt.Sprintf("h%d.test", i))
			}
			put(w, "many", hosts...)
		},
		"Ingresses with wildcards": func(w certificateWorld, n int) {
			for i := range n {
				put(w, fmt.Sprint("site", i), fmt.Sprintf("*.h%d.test", i))
			}
		},
	} {
		perItem := func(n int) uint64 {
			var before, after runtime.MemStats
			runSeriallyWithIssuer(t, func(w certificateWorld) {
				runtime.ReadMemStats(&before)
				load(w, n)
				w.Advance(time.Second)
				runtime.ReadMemStats(&after)
			})
			return (after.Mallocs - before.Mallocs) / uint64(n)
		}
		perItem(1) // initializes the codecs
		// With linear growth, the cost per item is constant. Quadratic growth would make it up to eight times as high.
		small, large := perItem(25), perItem(200)
		if t.Logf("%s: %d allocations for each of 25, and %d for each of 200", name, small, large); large > small*3/2 {
			t.Errorf("%s: the cost grows faster than the input", name)
		}
	}
}
