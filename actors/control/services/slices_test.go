package services

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
)

// After any changes, each endpoint is in one slice, no slice is too large, remaining endpoints do not move, and
// unchanged slices are not written.
func TestReconcileSlicesKeepsItsInvariants(t *testing.T) {
	svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "s", UID: "u"}}
	ports := [][]discoveryv1.EndpointPort{{}, {{Name: ptr.To(""), Port: ptr.To(int32(80)), Protocol: ptr.To(corev1.ProtocolTCP)}}}
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 1))
		var have []*discoveryv1.EndpointSlice
		names := 0
		for range 12 {
			want := map[groupKey]*group{}
			wanted := map[string]bool{}
			// A slice holds 100 endpoints (sliceMax), so most rounds need several.
			n := random.IntN(350)
			for i := range n {
				if random.IntN(3) == 0 {
					continue
				}
				e := &discoveryv1.Endpoint{
					Addresses:  []string{fmt.Sprintf("10.0.%d.%d", i/250, i%250)},
					TargetRef:  &corev1.ObjectReference{UID: types.UID(fmt.Sprint(i))},
					Conditions: discoveryv1.EndpointConditions{Ready: ptr.To(random.IntN(4) > 0)},
				}
				// One endpoint in eight has the second set of ports, which needs separate slices.
				p := random.IntN(8) / 7
				addToGroup(want, clusternet.IPv4, ports[p], e)
				wanted[fmt.Sprint(p, identity(e))] = true
			}
			was := sliceByEndpoint(have)
			have = applyChanges(have, reconcileSlices(have, want, func() *discoveryv1.EndpointSlice { return newSlice(svc) }), &names)
			is := sliceByEndpoint(have)
			if len(is) != len(wanted) {
				t.Fatalf("seed %d: %d endpoints, wanted %d", seed, len(is), len(wanted))
			}
			for id, slice := range is {
				if !wanted[id] || was[id] != "" && was[id] != slice {
					t.Fatalf("seed %d: %s moved from %s to %s, wanted %v", seed, id, was[id], slice, wanted[id])
				}
			}
			empty := 0
			for _, s := range have {
				if len(s.Endpoints) > sliceMax {
					t.Fatalf("seed %d: %d in %s", seed, len(s.Endpoints), s.Name)
				}
				if len(s.Endpoints) == 0 {
					empty++
				}
			}
			if len(have) == 0 || empty > 1 || empty > 0 && len(have) > 1 {
				t.Fatalf("seed %d: %d slices, %d empty", seed, len(have), empty)
			}
			if again := reconcileSlices(have, want, func() *discoveryv1.EndpointSlice { return newSlice(svc) }); len(again) > 0 {
				t.Fatalf("seed %d: %d changes in a second reconcile, want none", seed, len(again))
			}
		}
	}
}

// sliceByEndpoint tells which slice each endpoint is in.
func sliceByEndpoint(have []*discoveryv1.EndpointSlice) map[string]string {
	in := map[string]string{}
	for _, s := range have {
		for _, e := range s.Endpoints {
			in[fmt.Sprint(min(len(s.Ports), 1), identity(&e))] = s.Name
		}
	}
	return in
}

func applyChanges(have []*discoveryv1.EndpointSlice, changes []command.Change, names *int) []*discoveryv1.EndpointSlice {
	for _, c := range changes {
		i := slices.IndexFunc(have, func(s *discoveryv1.EndpointSlice) bool { return s.Name == c.Key.Name })
		switch c.Op {
		case command.Create:
			s := c.Object.(*discoveryv1.EndpointSlice)
			*names++
			s.Name, s.ResourceVersion = fmt.Sprintf("s-%04d", *names), "1"
			have = append(have, s)
		case command.Update:
			have[i] = c.Object.(*discoveryv1.EndpointSlice)
		case command.Delete:
			have = slices.Delete(have, i, i+1)
		}
	}
	return have
}
