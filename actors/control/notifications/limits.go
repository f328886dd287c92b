package notifications

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// This file keeps a large outage from flooding a destination. An incident is a problem that gets messages of its own.
// Incidents are counted per scope, and the problems beyond a scope's limit share one further incident, its summary.
//
// For example, if 25 Deployments of a namespace fail together, 10 get an incident each, and one summary stands for the
// other 15. These 11 incidents then count against the limit of objectsClass, which all namespaces share.

// A scope is a namespace or a class of problems. It has at most [scope.limit] incidents at a time, and opens at most
// twice as many in rateWindow.
type scope string

// Each problem is in one of these classes, so that workloads cannot displace nodes. It can also be
// in the scope of a namespace.
const (
	clusterClass scope = "cluster"
	nodesClass   scope = "nodes"
	objectsClass scope = "objects"
)

const (
	perNamespace = 10
	perClass     = 50
	rateWindow   = time.Hour

	namespacePrefix = "namespaces/" // of a scope
	summaryPrefix   = "more/"       // with a scope, the problem ID of its summary
)

// scopes are the limits that an incident counts against. Each can be empty.
type scopes struct{ namespace, class scope }

func (in scopes) include(s scope) bool { return in.namespace == s || in.class == s }

// opening records that an incident was opened, for the rate limit.
type opening struct {
	at     time.Time
	scopes scopes
}

func (s scope) limit() int {
	if strings.HasPrefix(string(s), namespacePrefix) {
		return perNamespace
	}
	return perClass
}

// scopesOf returns the limits that i counts against. A namespace's summary is about the Namespace, so it counts
// against objectsClass. A class's summary is about the cluster, and counts against nothing.
func scopesOf(i incident) scopes {
	switch {
	case i.Object.Namespace != "":
		return scopes{namespace: scope(namespacePrefix + i.Object.Namespace), class: objectsClass}
	case i.Object.Resource == "nodes":
		return scopes{class: nodesClass}
	case api.Key(i.Object) != problem.Cluster:
		return scopes{class: objectsClass}
	case i.Code == catalog.MoreProblems:
		return scopes{}
	}
	return scopes{class: clusterClass}
}

// applyLimits returns the incidents to open, first within the limits of namespaces and then of classes.
func (d *destination) applyLimits(now time.Time, waiting []incident) []incident {
	waiting = d.admitByScope(now, waiting, func(i incident) scope { return scopesOf(i).namespace })
	return d.admitByScope(now, waiting, func(i incident) scope { return scopesOf(i).class })
}

// admitByScope groups the waiting incidents by scopeOf, and applies each scope's limit to its group.
func (d *destination) admitByScope(now time.Time, waiting []incident, scopeOf func(incident) scope) (admitted []incident) {
	var order []scope // of first appearance
	groups := map[scope][]incident{}
	for _, i := range waiting {
		s := scopeOf(i)
		if groups[s] == nil {
			order = append(order, s)
		}
		groups[s] = append(groups[s], i)
	}
	for _, s := range order {
		admitted = append(admitted, d.admit(now, s, groups[s])...)
	}
	return admitted
}

// admit returns the waiting incidents that fit the limit of s, and a summary of the rest. If they do not all
// fit and s already has a summary, it returns none. The empty scope has no limit.
func (d *destination) admit(now time.Time, s scope, waiting []incident) []incident {
	free := s.limit()
	for _, i := range d.spec.Incidents {
		if scopesOf(i).include(s) {
			free--
		}
	}
	free = max(min(free, d.openingsLeft(s)), 0)
	if s == "" || len(waiting) <= free {
		return waiting
	}
	hasSummary := d.refreshIncident(now, summaryOf(now, s, waiting))
	if hasSummary {
		return nil // otherwise each repair would cause a message about the next problem
	}
	admitted := slices.Clip(waiting[:free]) // so that append does not overwrite waiting
	return append(admitted, summaryOf(now, s, waiting[free:]))
}

// openingsLeft returns how many more incidents s can open in the current rateWindow.
func (d *destination) openingsLeft(s scope) int {
	left := 2 * s.limit()
	for _, o := range d.opened {
		if o.scopes.include(s) {
			left--
		}
	}
	return left
}

// isRateLimited reports whether i is the summary of a scope that cannot open incidents yet. Such a
// summary stays open, because it would otherwise flap in place of the problems.
func (d *destination) isRateLimited(i incident) bool {
	return i.Code == catalog.MoreProblems && d.openingsLeft(scope(strings.TrimPrefix(i.Problem, summaryPrefix))) <= 0
}

// summaryOf returns the incident that stands for rest, the problems beyond the limit of s.
func summaryOf(now time.Time, s scope, rest []incident) incident {
	i := incident{Problem: summaryPrefix + string(s), Object: troupev1.Reference(problem.Cluster), Severity: notify.Warning, Code: catalog.MoreProblems, Since: now.Unix()}
	subject := "the cluster"
	if name, ok := strings.CutPrefix(string(s), namespacePrefix); ok {
		i.Object, subject = troupev1.Reference{Resource: "namespaces", Name: name}, "namespace "+name
	}
	i.Text = fmt.Sprintf("%s has at least %s beyond the limit for separate messages", subject, why.Count(len(rest), "problem"))
	for _, other := range rest {
		if other.Severity == notify.Error {
			i.Severity = notify.Error
		}
		if s == clusterClass {
			// These problems all have the cluster as their object, so there is nothing to list.
			continue
		}
		i.AffectedCount++
		if i.AffectedCount <= maxAffected {
			i.Affected = append(i.Affected, other.Object)
		}
	}
	return i
}
