package notifications

import (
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

// objectExists looks up an object whose name may have been shortened.
func objectExists(replica *journal.Hub, key api.Key) bool {
	if safetext.IsShortened(key.Name) {
		return slices.ContainsFunc(replica.List(key.Resource, key.Namespace), func(r *journal.Record) bool { return shortName(r.Key.Name) == key.Name })
	}
	_, exists := replica.Get(key)
	return exists
}
