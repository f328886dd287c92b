package notifications

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// Tenants choose names and messages, some of any length. This file shortens them as they enter the state, so that
// all incidents of a destination fit into one Notifier object.

const (
	maxText     = 900 // bytes
	maxAffected = 5
)

func shortName(name string) string {
	return safetext.Identifier(name, validation.DNS1123SubdomainMaxLength)
}

// shortenProblems returns a copy of problems in which everything that an incident stores has a limited size.
func shortenProblems(problems []problem.Problem) []problem.Problem {
	short := make([]problem.Problem, 0, len(problems))
	for _, p := range problems {
		p.ID, p.Object.Name = safetext.Key(p.ID), shortName(p.Object.Name)
		p.Text, p.NextStep = safetext.Line(p.Text, maxText), safetext.Line(p.NextStep, maxText)
		p.Affected = slices.Clone(p.Affected)
		for i := range min(len(p.Affected), maxAffected) {
			p.Affected[i].Name = shortName(p.Affected[i].Name)
		}
		short = append(short, p)
	}
	return short
}

// shortenStored shortens the names in incidents that an earlier version has stored in full.
func shortenStored(incidents []incident) {
	for n := range incidents {
		inc := &incidents[n]
		inc.Problem, inc.Object.Name = safetext.Key(inc.Problem), shortName(inc.Object.Name)
		for i := range inc.Affected {
			inc.Affected[i].Name = shortName(inc.Affected[i].Name)
		}
	}
}

func shortenKeys(set map[api.Key]bool) map[api.Key]bool {
	short := make(map[api.Key]bool, len(set))
	for key, value := range set {
		key.Name = shortName(key.Name)
		short[key] = value
	}
	return short
}

// withFullNames returns a copy of keys in which the objects that still exist have their full names again.
func withFullNames(replica *journal.Hub, keys []api.Key) []api.Key {
	type collection struct{ resource, namespace string }
	fullNames := map[collection]map[string]string{} // so that each long name is hashed only once
	full := slices.Clone(keys)
	for i, key := range keys {
		if !safetext.IsShortened(key.Name) {
			continue
		}
		c := collection{key.Resource, key.Namespace}
		if fullNames[c] == nil {
			fullNames[c] = map[string]string{}
			for _, r := range replica.List(c.resource, c.namespace) {
				fullNames[c][shortName(r.Key.Name)] = r.Key.Name
			}
		}
		full[i].Name = cmp.Or(fullNames[c][key.Name], key.Name)
	}
	return full
}

// objectExists looks up an object whose name may have been shortened.
func objectExists(replica *journal.Hub, key api.Key) bool {
	_, exists := replica.Get(withFullNames(replica, []api.Key{key})[0])
	return exists
}
