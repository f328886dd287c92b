package judge

import (
	"cmp"
	"slices"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// origin is a chain that ends in a root cause, and the object that a person would repair.
type origin struct {
	object   api.Key
	reason   *messages.Reason
	severity messages.Severity
}

// Problems turns the explanations of failing objects into one problem for each object to repair, so that one
// failure, such as a lost node, sends one notification. It omits muted problems.
func Problems(v view.View, failing []*messages.Reason) (all []problem.Problem) {
	slices.SortFunc(failing, func(a, b *messages.Reason) int { return compareKeys(why.KeyOf(a), why.KeyOf(b)) })
	byID := map[string]*problem.Problem{}
	for _, r := range failing {
		affected := graph.TopOwner(v, why.KeyOf(r))
		chains := []*messages.Reason{r}
		if affected == problem.Cluster { // not an object to repair, so each of its causes is a separate failure
			chains = r.Causes
		}
		for _, chain := range chains {
			unmuted, _ := splitMuted(v, chain, affected)
			for _, o := range unmuted {
				id := problemID(v, o)
				if byID[id] == nil {
					byID[id] = &problem.Problem{ID: id, Object: o.object}
				}
				o.describe(byID[id], chain)
				byID[id].Affected = append(byID[id].Affected, o.object, affected)
			}
		}
	}
	for _, p := range byID {
		p.Affected = slices.DeleteFunc(p.Affected, func(key api.Key) bool { return key == p.Object || key == problem.Cluster })
		slices.SortFunc(p.Affected, func(a, b api.Key) int { return cmp.Or(cmp.Compare(prominence(b), prominence(a)), compareKeys(a, b)) })
		p.Affected = slices.Compact(p.Affected)
		all = append(all, *p)
	}
	slices.SortFunc(all, func(a, b problem.Problem) int {
		return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// origins returns the root causes of r, which belongs to owner unless it is about an object itself.
// If another object fails as severely, the owner's own failures are taken for consequences.
func origins(v view.View, r *messages.Reason, owner api.Key) (all []origin) {
	if !rule.IsProblem(r) {
		return nil
	}
	if r.Resource != "" && v.Exists(why.KeyOf(r)) {
		owner = graph.TopOwner(v, why.KeyOf(r))
	}
	if r.Code == catalog.AgentUnreachable {
		return []origin{{view.NodeKey(r.Node), r, r.Severity}}
	}
	for i, c := range r.Causes {
		// A running node's problem explains r only as its first cause, as in [rootcause.Chain].
		if c.Resource == "nodes" && rule.IsProblem(c) && (i == 0 || IsDown(v, why.KeyOf(c))) {
			return []origin{{why.KeyOf(c), c, r.Severity}}
		}
		if c.Severity >= r.Severity || c.Resource != "" {
			all = append(all, origins(v, c, owner)...)
		}
	}
	all = slices.DeleteFunc(all, func(o origin) bool { return o.object == owner })
	if slices.ContainsFunc(all, func(o origin) bool { return o.severity >= r.Severity || IsDown(v, o.object) }) {
		return all
	}
	return append(all, origin{owner, r, r.Severity})
}

func problemID(v view.View, o origin) string {
	id := func(key api.Key) string { return key.Resource + "/" + key.Namespace + "/" + key.Name }
	if o.object == problem.Cluster {
		return problem.Cluster.Name + "/" + o.reason.Name
	}
	if IsDown(v, o.object) { // a separate ID, so that an earlier, lesser problem does not hide the outage
		return id(o.object) + "/down"
	}
	for _, key := range why.Related(rootcause.Of(o.reason)) {
		isConfig := key.Resource == api.Secrets || key.Resource == api.ConfigMaps
		if isConfig && v.Missing(key) { // several workloads can wait for it
			return id(key) + "/missing"
		}
	}
	return id(o.object)
}

// NextStep returns the advice for the root cause of r, or "" if there is none that is specific to it.
func NextStep(r *messages.Reason) string {
	return why.NextStep(rootcause.Of(r), why.KeyOf(rootcause.Object(r)))
}

// describe words p by the root cause of o, unless p has one that is as severe.
func (o origin) describe(p *problem.Problem, chain *messages.Reason) {
	if o.severity <= p.Severity {
		return
	}
	cause := rootcause.Of(o.reason)
	p.Severity = o.severity
	p.Code = cause.Code
	p.Text = cause.Subject + " " + cause.Text
	p.NextStep = NextStep(o.reason)
	if since := cmp.Or(cause.Since, chain.Since); since != nil {
		p.Since = since.AsTime()
	}
}

// prominence is highest for the objects whose failure users notice, because a message names only the first few.
func prominence(key api.Key) int {
	return slices.Index([]string{"deployments.apps", "statefulsets.apps", "ingresses.networking.k8s.io"}, key.Resource)
}

func compareKeys(a, b api.Key) int {
	return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
}
