package ruleset

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/internal/growthtest"
	"github.com/troupe-sh/troupe/internal/must"
)

// endpointLossCost measures how the loss of one endpoint becomes a change of the table.
func endpointLossCost(t *testing.T, services, endpoints int) growthtest.Cost {
	var all []discoveryv1.Endpoint
	for i := range endpoints {
		all = append(all, endpoint(fmt.Sprintf("10.64.%d.%d", i/250, i%250+1), "n1"))
	}
	web := service("web")
	plan := NewPlan(env, NewRules())
	apply := func(s *corev1.Service, endpoints []discoveryv1.Endpoint) {
		_, _, err := plan.Set(s.Name, Compute(s, []*discoveryv1.EndpointSlice{slice(s, endpoints...)}, env.Node, ""))
		must.Succeed(t, err)
	}
	for i := range services - 1 {
		other := service(fmt.Sprint("other-", i))
		other.Spec.ClusterIP = fmt.Sprintf("10.96.%d.%d", 1+i/250, i%250+1)
		apply(other, all)
	}
	return growthtest.Measure(func() { apply(web, all) }, func() { apply(web, all[1:]) })
}

func TestChangeCostDoesNotGrowWithEndpoints(t *testing.T) {
	growthtest.FlatCount(t, 100, func(endpoints int) growthtest.Cost { return endpointLossCost(t, 1, endpoints) })
}

func TestChangeCostDoesNotGrowWithServices(t *testing.T) {
	growthtest.Flat(t, 25, func(services int) growthtest.Cost { return endpointLossCost(t, services, 4) })
}
