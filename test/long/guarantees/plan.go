package guarantees

import (
	"cmp"
	"hash/fnv"
	"math/rand/v2"
	"slices"
)

// testCase is one event on one shape.
type testCase struct {
	shape       shape
	event       event
	interrupted bool
}

func (c testCase) String() string {
	name := c.shape.name + "/" + c.event.name
	if c.interrupted {
		name += "-interrupted"
	}
	return name
}

// initialFeatures returns the features of the cluster before the event.
func (c testCase) initialFeatures() []featureName { return without(c.shape.features, c.event.adds) }

// plan returns all cases that are possible on the shape, in the seed's order.
func (s shape) plan(seed uint64) (cases []testCase) {
	for _, e := range events {
		if !slices.ContainsFunc(s.features, func(f featureName) bool { return e.impossible[f] != "" }) {
			cases = append(cases, testCase{s, e, false}, testCase{s, e, true})
		}
	}
	newRandom(seed, s.name).Shuffle(len(cases), func(a, b int) { cases[a], cases[b] = cases[b], cases[a] })
	// Cases that add one of the shape's features come first, so that the others can reuse their cluster.
	slices.SortStableFunc(cases, func(a, b testCase) int { return cmp.Compare(len(a.initialFeatures()), len(b.initialFeatures())) })
	return cases
}

// newRandom gives each name its own sequence, so that a case makes the same choices when it runs alone.
func newRandom(seed uint64, name string) *rand.Rand {
	hash := fnv.New64a()
	hash.Write([]byte(name))
	return rand.New(rand.NewPCG(seed, hash.Sum64()))
}

func without[T comparable](all []T, unwanted ...T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return slices.Contains(unwanted, v) })
}
