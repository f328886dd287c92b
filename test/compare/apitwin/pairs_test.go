//go:build integration && long

package apitwin

import "slices"

// option is one value of a dimension.
type option struct {
	name  string
	apply func(*plan)
	// exclusive options usually end a request with an error, so a request has at most one.
	exclusive bool
	// everywhere sends an exclusive option to every operation, like an ordinary one.
	everywhere bool
}

// dimension is a set of alternative options. The first is an ordinary one.
type dimension []option

// combination is a request to compare.
type combination struct {
	operation *operation
	options   []option // one of each dimension
}

// coverage records which options have been combined.
type coverage struct {
	sent  map[sentOption]bool
	pairs map[optionPair]bool
}

type sentOption struct {
	operation *operation
	option    string
}

type optionPair struct {
	verb, first, second string
	exclusive           bool // an option can be so for only some operations
	// Custom resources and subresources have handlers of their own, and so need their own ordinary pairs.
	custom, subresource bool
}

func pairOf(o *operation, a, b option) optionPair {
	p := optionPair{verb: o.verb, first: min(a.name, b.name), second: max(a.name, b.name), exclusive: a.exclusive || b.exclusive}
	if !p.exclusive && o.resource != nil {
		p.custom, p.subresource = o.resource.custom(), o.subresource != ""
	}
	return p
}

// combine returns requests in which each operation has each ordinary option, and each verb has each pair of options.
func combine(operations []*operation, dimensionsOf func(*operation) []dimension) (all []combination) {
	c := coverage{map[sentOption]bool{}, map[optionPair]bool{}}
	dimensions := map[*operation][]dimension{}
	for _, o := range operations {
		dimensions[o] = dimensionsOf(o)
		for i, d := range dimensions[o] {
			for _, a := range d {
				required := !a.exclusive || a.everywhere
				if required && !c.sent[sentOption{o, a.name}] {
					all = append(all, c.complete(o, dimensions[o], map[int]option{i: a}))
				}
			}
		}
	}
	// The operations take turns with the remaining pairs.
	for pending := operations; len(pending) > 0; {
		pending = slices.DeleteFunc(slices.Clone(pending), func(o *operation) bool {
			missing := c.missingPair(o, dimensions[o])
			if missing != nil {
				all = append(all, c.complete(o, dimensions[o], missing))
			}
			return missing == nil
		})
	}
	return all
}

// missingPair returns two options that o's verb has not had together, by dimension, or nil.
func (c coverage) missingPair(o *operation, dimensions []dimension) map[int]option {
	for i := range dimensions {
		for j := range i {
			for _, a := range dimensions[i] {
				for _, b := range dimensions[j] {
					compatible := !a.exclusive || !b.exclusive
					if compatible && !c.pairs[pairOf(o, a, b)] {
						return map[int]option{i: a, j: b}
					}
				}
			}
		}
	}
	return nil
}

// complete adds the most useful ordinary option of each further dimension to chosen, and records the result.
func (c coverage) complete(o *operation, dimensions []dimension, chosen map[int]option) combination {
	hasExclusive := false
	for _, a := range chosen {
		hasExclusive = hasExclusive || a.exclusive
	}
	gain := func(a option) (pairs int) {
		if !hasExclusive && !c.sent[sentOption{o, a.name}] {
			pairs += len(dimensions)
		}
		for _, b := range chosen {
			counts := !hasExclusive || b.exclusive
			if counts && !c.pairs[pairOf(o, a, b)] {
				pairs++
			}
		}
		return pairs
	}
	options := make([]option, len(dimensions))
	for i, d := range dimensions {
		if _, ok := chosen[i]; !ok {
			ordinary := slices.DeleteFunc(slices.Clone(d), func(a option) bool { return a.exclusive })
			chosen[i] = slices.MaxFunc(ordinary, func(a, b option) int { return gain(a) - gain(b) })
		}
		options[i] = chosen[i]
	}
	for _, a := range options {
		if hasExclusive && !a.exclusive {
			continue
		}
		c.sent[sentOption{o, a.name}] = true
		for _, b := range options {
			c.pairs[pairOf(o, a, b)] = true
		}
	}
	return combination{o, options}
}
