package ruleset

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/internal/growthtest"
	"github.com/troupe-sh/troupe/internal/must"
)

// numberedEndpoints spreads endpoints over ten nodes. The first is local.
func numberedEndpoints(count int) (all []discoveryv1.Endpoint) {
	for i := range count {
		all = append(all, endpoint(fmt.Sprintf("10.64.%d.%d", i/250, i%250+1), fmt.Sprint("n", 1+i%10)))
	}
	return all
}

func computeWithEndpoints(s *corev1.Service, endpoints []discoveryv1.Endpoint) Service {
	return Compute(s, []*discoveryv1.EndpointSlice{slice(s, endpoints...)}, env.Node, "")
}

// endpointLossCost measures Plan.Set after the loss of one endpoint.
func endpointLossCost(t *testing.T, web *corev1.Service, services, endpoints int) growthtest.Cost {
	all := numberedEndpoints(endpoints)
	plan := NewPlan(env, NewRules())
	apply := func(name string, s Service) {
		_, _, err := plan.Set(name, s)
		must.Succeed(t, err)
	}
	for i := range services - 1 {
		other := service(fmt.Sprint("other-", i))
		other.Spec.ClusterIP = fmt.Sprintf("10.96.%d.%d", 1+i/250, i%250+1)
		apply(other.Name, computeWithEndpoints(other, all))
	}
	before, after := computeWithEndpoints(web, all), computeWithEndpoints(web, all[1:])
	return growthtest.Measure(func() { apply(web.Name, before) }, func() { apply(web.Name, after) })
}

// growthServices omits session affinity and Services that forward all ports, which have rules for each endpoint.
var growthServices = map[string]*corev1.Service{
	"TCP":            service("web"),
	"UDP":            service("web", udp),
	"internal Local": service("web", internalLocal),
	"external Local": service("web", nodePort, externalLocal),
}

func TestChangeCostDoesNotGrowWithEndpoints(t *testing.T) {
	for name, web := range growthServices {
		t.Run(name, func(t *testing.T) {
			growthtest.Flat(t, 100, func(endpoints int) growthtest.Cost { return endpointLossCost(t, web, 1, endpoints) })
		})
	}
}

// Only the result of Compute grows. An Endpoint has 48 bytes, and Port.Local repeats a tenth of them.
func TestComputeCostPerEndpoint(t *testing.T) {
	const bytesPerEndpoint = 56
	for name, web := range growthServices {
		t.Run(name, func(t *testing.T) {
			growthtest.Linear(t, 100, bytesPerEndpoint, func(endpoints int) growthtest.Cost {
				all := numberedEndpoints(endpoints)
				return growthtest.Measure(func() {}, func() { computeWithEndpoints(web, all) })
			})
		})
	}
}

func TestChangeCostDoesNotGrowWithServices(t *testing.T) {
	growthtest.Flat(t, 25, func(services int) growthtest.Cost { return endpointLossCost(t, service("web"), services, 4) })
}
