// Package netcost measures and limits what a namespace's NetworkPolicies, Services and endpoints make every node
// hold. A cost depends only on its object, so pods that start or stop do not change a policy's cost. [Matches] limits
// the product of pods and selectors.
package netcost

import "fmt"

// measure is a quantity with its own limit.
type measure int

const (
	policies measure = iota
	policyEntries
	localSelectors
	clusterSelectors
	servicePorts
	serviceAddresses
	endpoints
	podEndpoints
	measureCount
)

// limits apply to one resource in one namespace.
var limits = [measureCount]struct {
	most int64
	unit string
}{
	policies:         {2_000, "NetworkPolicies"},
	policyEntries:    {50_000, "NetworkPolicy entries (each rule's peers times its ports, plus selector terms)"},
	localSelectors:   {2_000, "distinct NetworkPolicy peers with only a podSelector"},
	clusterSelectors: {500, "distinct NetworkPolicy peers with a namespaceSelector, and named ports"},
	servicePorts:     {20_000, "Service ports"},
	serviceAddresses: {100_000, "external addresses and source ranges of Services (counted once per port)"},
	endpoints:        {50_000, "endpoint addresses (counted once per port)"},
	podEndpoints:     {50_000, "endpoint addresses with a built-in controller's managed-by label (counted once per port)"},
}

// Total is the cost of a namespace's objects of one resource. Its zero value is empty.
type Total struct {
	amounts [measureCount]int64
	setUses map[podSet]int64
}

// Replace records that an object's cost has changed, regardless of the limits.
func (t *Total) Replace(old, updated Cost) {
	t.add(old, -1)
	t.add(updated, 1)
}

// TryReplace is like [Total.Replace], but changes nothing and returns an error if an amount would grow beyond its
// limit. An amount that already exceeds its limit can stay or shrink.
func (t *Total) TryReplace(old, updated Cost) error {
	before := t.amounts
	t.Replace(old, updated)
	for m, limit := range limits {
		if amount := t.amounts[m]; amount > max(limit.most, before[m]) {
			t.Replace(updated, old)
			return fmt.Errorf("the namespace would have %d %s, and the limit is %d: simplify or delete some, or use another namespace", amount, limit.unit, limit.most)
		}
	}
	return nil
}

func (t *Total) add(c Cost, sign int64) {
	for m, amount := range c.amounts {
		t.amounts[m] += sign * amount
	}
	if t.setUses == nil {
		t.setUses = map[podSet]int64{}
	}
	for _, set := range c.sets {
		if t.setUses[set.podSet] == 0 {
			t.amounts[set.measure]++
		}
		t.setUses[set.podSet] += sign
		if t.setUses[set.podSet] == 0 {
			t.amounts[set.measure]--
			delete(t.setUses, set.podSet)
		}
	}
}
