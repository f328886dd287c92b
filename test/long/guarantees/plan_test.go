package guarantees

import (
	"fmt"
	"slices"
	"testing"
)

// The suite runs events (operations and faults) on shapes (kinds of cluster, each with some features); see
// tables.go. Every event must meet every feature on some shape, both undisturbed and interrupted. plan takes a
// seed.
func TestEveryPossiblePairIsCovered(t *testing.T) {
	var cases []testCase
	for _, s := range shapes {
		cases = append(cases, s.plan(1)...)
	}
	for _, f := range features {
		for _, e := range events {
			if reason := e.impossible[f.name]; reason != "" {
				t.Logf("%s is impossible with %s: %s", e.name, f.name, reason)
				continue
			}
			for _, interrupted := range []bool{false, true} {
				covers := func(c testCase) bool {
					return c.event.name == e.name && c.interrupted == interrupted && slices.Contains(c.shape.features, f.name)
				}
				if !slices.ContainsFunc(cases, covers) {
					t.Errorf("no shape runs %s (interrupted: %t) with %s", e.name, interrupted, f.name)
				}
			}
		}
	}
}

func TestTheSeedSelectsTheOrder(t *testing.T) {
	first, again, other := fmt.Sprint(shapes[0].plan(1)), fmt.Sprint(shapes[0].plan(1)), fmt.Sprint(shapes[0].plan(2))
	if first != again || first == other {
		t.Errorf("want equal plans only for equal seeds:\nseed 1: %s\nseed 1: %s\nseed 2: %s", first, again, other)
	}
}
