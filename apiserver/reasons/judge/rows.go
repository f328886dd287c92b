package judge

import (
	"cmp"
	"slices"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// sharedCause is equal for the problems of a namespace that have one root cause.
type sharedCause struct {
	namespace string
	owner     api.Key
	code      why.Code
	severity  messages.Severity
}

// Distinct returns the rows of a list, worst first: the explanations that wait for something, without repetitions.
func Distinct(v view.View, all []*messages.Reason) []*messages.Reason {
	all = slices.DeleteFunc(all, func(r *messages.Reason) bool { return r.State == rule.Done })
	slices.SortStableFunc(all, WorstFirst)
	groups := map[sharedCause][]*messages.Reason{}
	for _, r := range all {
		if rule.IsProblem(r) && r.Namespace != "" {
			cause := sharedCause{r.Namespace, graph.TopOwner(v, why.KeyOf(rootcause.Object(r))), rootcause.Of(r).Code, r.Severity}
			groups[cause] = append(groups[cause], r)
		}
	}
	merged := map[*messages.Reason]bool{}
	for cause, group := range groups {
		row := merge(uncovered(slices.Clone(group)), cause.owner)
		for _, r := range group {
			merged[r] = r != row
		}
	}
	return uncovered(slices.DeleteFunc(all, func(r *messages.Reason) bool { return merged[r] }))
}

// merge returns the row that is closest to the root cause in owner, with a note for each other row.
func merge(rows []*messages.Reason, owner api.Key) *messages.Reason {
	distance := func(r *messages.Reason) int {
		if why.KeyOf(r) == owner {
			return 0
		}
		return len(rootcause.Chain(r))
	}
	slices.SortStableFunc(rows, func(a, b *messages.Reason) int { return cmp.Compare(distance(a), distance(b)) })
	for _, r := range rows[1:] {
		note := why.Object(why.KeyOf(r))
		note.Subject, note.State, note.Code, note.Severity = r.Subject, r.State, r.Code, r.Severity
		why.Append(note, "is also affected")
		rows[0].Notes = append(rows[0].Notes, note)
	}
	return rows[0]
}

// uncovered removes the explanations that another one has among its causes.
func uncovered(all []*messages.Reason) []*messages.Reason {
	shown := map[api.Key][]*messages.Reason{} // by object: the explanations that have it as a cause
	for _, r := range all {
		for _, key := range causeKeys(r) {
			shown[key] = append(shown[key], r)
		}
		if r.Resource == "namespaces" {
			shown[api.Key{Namespace: r.Name}] = []*messages.Reason{r} // everything in it is being deleted
		}
	}
	dropped := map[*messages.Reason]bool{} // keeps two objects that cause each other from both being dropped
	for _, r := range slices.Backward(all) {
		covers := func(other *messages.Reason) bool {
			return other != r && other.Resource != "services" && !dropped[other] && other.Severity >= r.Severity
		}
		isNew := func(c *messages.Reason) bool { return !slices.ContainsFunc(shown[why.KeyOf(c)], covers) }
		onlyRepeats := r.Resource == "services" && len(r.Causes) > 0 && !slices.ContainsFunc(r.Causes, isNew)
		dropped[r] = !isNew(r) || onlyRepeats || slices.ContainsFunc(shown[api.Key{Namespace: r.Namespace}], covers)
	}
	return slices.DeleteFunc(all, func(r *messages.Reason) bool { return dropped[r] })
}

// causeKeys omits nodes, which keep their own row in a list.
func causeKeys(r *messages.Reason) (keys []api.Key) {
	for _, c := range r.Causes {
		if c.Resource != "" && c.Resource != "nodes" {
			keys = append(keys, why.KeyOf(c))
		}
		keys = append(keys, causeKeys(c)...)
	}
	return keys
}
