package ruleset

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/internal/must"
)

// Round robin is exact if the slots of each traffic policy hold each of its endpoints once.
func TestSpansHoldEachEndpointOnce(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	web := service("web", nodePort, externalLocal)
	plan := NewPlan(env, NewRules())
	for step := range 500 {
		endpoints := []discoveryv1.Endpoint{endpoint("10.64.1.1", "n2")}
		for range random.IntN(10) { // addresses can repeat
			e := endpoint(fmt.Sprint("10.64.0.", 2+random.IntN(12)), fmt.Sprint("n", 1+random.IntN(2)))
			if random.IntN(3) == 0 {
				terminating(&e.Conditions)
			}
			endpoints = append(endpoints, e)
		}
		rules := computeWithEndpoints(web, endpoints)
		_, _, err := plan.Set(web.Name, rules)
		must.Succeed(t, err)

		port := rules.Ports[0]
		alloc := plan.ports[port.Name]
		check := func(s span, want []Endpoint) {
			got := alloc.order[s.start : s.start+s.count]
			distinct := slices.Compact(slices.SortedFunc(slices.Values(got), Backend.compare))
			isMissing := func(e Endpoint) bool { return !slices.Contains(got, e.Backend) }
			if len(got) != len(want) || len(distinct) != len(want) || slices.ContainsFunc(want, isMissing) {
				t.Fatalf("step %d: slots %v, want each of %v once", step, got, want)
			}
		}
		check(alloc.any, port.Any)
		check(alloc.local, port.Local)

		restarted := NewPlan(env, plan.Wanted())
		_, _, err = restarted.Set(web.Name, rules)
		must.Succeed(t, err)
		if change := restarted.Repair(plan.Wanted()); !change.Empty() {
			t.Fatalf("step %d: a restart changes %v", step, change)
		}
	}
}
