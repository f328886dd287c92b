package graph

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/growthtest"
	"github.com/troupe-sh/troupe/internal/must"
)

// "troupe why -A" looks up the endpoints of all Services in one request. These have no selector.
func TestLookupCostDoesNotGrowWithServices(t *testing.T) {
	growthtest.Flat(t, 25, func(count int) growthtest.Cost {
		var services []*corev1.Service
		var changes []journal.Change
		for i := range count {
			name := fmt.Sprint("s", i)
			meta := metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{discoveryv1.LabelServiceName: name}}
			slice := &discoveryv1.EndpointSlice{
				ObjectMeta: meta,
				Ports:      []discoveryv1.EndpointPort{{Port: new(int32(1000 + i))}},
				Endpoints:  []discoveryv1.Endpoint{{Addresses: []string{"192.0.2.1"}}},
			}
			services = append(services, &corev1.Service{ObjectMeta: meta})
			changes = append(changes, journal.Change{Key: api.KeyOf(slice), Value: must.Get(api.Encode(slice))(t)})
		}
		state := must.Get(journal.NewState(api.Decode).Amended(changes))(t)
		var v view.View
		total := growthtest.Measure(func() { v = view.New(view.Request{}, state, nil, rights.Unrestricted()) }, func() {
			for i, svc := range services {
				if got := Endpoints(v, svc, &corev1.ServicePort{}); len(got) != 1 || int(got[0].Port) != 1000+i {
					t.Fatalf("endpoints of %s: %v, want one with port %d", svc.Name, got, 1000+i)
				}
			}
		})
		return growthtest.Cost{Allocations: total.Allocations / uint64(count), Bytes: total.Bytes / uint64(count)}
	})
}
