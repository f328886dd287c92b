package main

import "time"

// A budget is the time that a part should take on two cores. It is only printed: a part that exceeds it still passes.
type budget struct {
	fresh time.Duration // with empty caches
	warm  time.Duration // after a typical change
}

// budgets has the parts of the gate. CONTRIBUTING.md shows their sums.
var budgets = map[string]budget{
	"build":         {300 * time.Second, 30 * time.Second},
	"unit":          {360 * time.Second, 300 * time.Second},
	"sim-short":     {30 * time.Second, 30 * time.Second},
	"e2e-core":      {210 * time.Second, 60 * time.Second},
	"check":         {600 * time.Second, 120 * time.Second},
	"apidiff":       {120 * time.Second, 30 * time.Second},
	"flakes-recent": {300 * time.Second, 300 * time.Second},
	"sim":           {120 * time.Second, 120 * time.Second},
	"integration":   {300 * time.Second, 300 * time.Second},
	"e2e-quick":     {330 * time.Second, 210 * time.Second},
	"race":          {600 * time.Second, 360 * time.Second},
	"e2e-consul":    {420 * time.Second, 120 * time.Second},
}

// budgetOf returns the sum of the budgets of make targets and their parts. It is zero if one of them has no budget.
func (all suites) budgetOf(targets ...string) (sum budget) {
	for _, target := range targets {
		b := budgets[target]
		if s, ok := all.find(target); ok && s.parts != "" {
			b = all.budgetOf(all.partsOf(s)...)
		}
		if b == (budget{}) {
			return budget{}
		}
		sum = budget{sum.fresh + b.fresh, sum.warm + b.warm}
	}
	return sum
}
