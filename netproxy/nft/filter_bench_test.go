//go:build integration

package nft_test

import (
	"bufio"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/netproxy/addrtest"
)

// BenchmarkPolicies measures changing one of 1,000 policies on a node with 1,000 pods, from the object to
// the kernel. It also reports the round-trip time of an established connection between two of those pods,
// relative to that without policies. Policy n lets pod n+1 connect to pod n. In a policyLab (filter_test.go), only the
// first three pods, localPods, have network namespaces. put stores objects, Arrive marks a pod as local, and write
// updates the kernel.
func BenchmarkPolicies(b *testing.B) {
	const pods = 1000
	p := newPolicyLab(b, addrtest.IPv4)
	app := func(n int) map[string]string { return map[string]string{"app": fmt.Sprint(n % pods)} }
	policy := func(n int, port int32) *networkingv1.NetworkPolicy {
		return &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: fmt.Sprint("p", n)}, Spec: networkingv1.NetworkPolicySpec{
			PodSelector: metav1.LabelSelector{MatchLabels: app(n)}, PolicyTypes: bothDirections[:1],
			Ingress: []networkingv1.NetworkPolicyIngressRule{{
				From:  []networkingv1.NetworkPolicyPeer{{PodSelector: &metav1.LabelSelector{MatchLabels: app(n + 1)}}},
				Ports: []networkingv1.NetworkPolicyPort{{Port: new(intstr.FromInt32(port))}},
			}},
		}}
	}
	for n, addr := 0, netip.MustParseAddr(localPods[0]); n < pods; n, addr = n+1, addr.Next() {
		pod := p.pod(addr.String())
		pod.Labels = app(n)
		p.put(pod, policy(n, 8080))
		p.wanted.Arrive(pod, addr)
	}
	ratio, port := p.roundTrips(), int32(0)
	for b.Loop() {
		port = port%1000 + 1
		p.put(policy(7, port))
		p.write()
	}
	b.ReportMetric(ratio, "established/none")
}

// roundTrips returns the ratio of the median round-trip times with and without the rules, measured
// alternately.
func (p *policyLab) roundTrips() float64 {
	p.servePods()
	c, err := p.dial(p.pods[localPods[1]], "tcp4", localPods[0]+":8080")
	if err != nil {
		p.t.Fatal(err)
	}
	var took [2][]time.Duration
	for turn, r := 0, bufio.NewReader(c); turn < 20; turn++ {
		// Delete the table. Odd turns then write it again.
		if err := p.filter.Change(p.t.Context(), nil, nil); err != nil {
			p.t.Fatal(err)
		}
		if p.held = nil; turn%2 == 1 {
			p.write()
		}
		for range 5000 {
			begun := time.Now()
			fmt.Fprint(c, "!")
			if _, err := r.ReadString('!'); err != nil {
				p.t.Fatal(err)
			}
			took[turn%2] = append(took[turn%2], time.Since(begun))
		}
	}
	slices.Sort(took[0])
	slices.Sort(took[1])
	return float64(took[1][len(took[1])/2]) / float64(took[0][len(took[0])/2])
}
