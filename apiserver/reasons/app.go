package reasons

import (
	"context"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxAppNodes      = 80
	reservedAppNodes = 20 // of maxAppNodes, for the targets of failing edges
	maxAppReplicas   = 3  // of one workload or Service, besides those that its explanation names
)

// App returns the graph around an object, with the explanation of each node: the routes and Services that lead
// to it, and all that they depend on. It has only what the user of ctx can read.
func (s *Server) App(ctx context.Context, key api.Key) (*graph.App, error) {
	q, err := s.begin(ctx, view.List)
	if err != nil {
		return nil, err
	}
	defer q.close()
	if err := q.require(key); err != nil {
		return nil, err
	}
	q.withDetails = true
	return q.app(key), nil
}

// appBuilder collects a [graph.App] breadth first.
type appBuilder struct {
	graph.App
	q        *inquiry
	included map[api.Key]bool // false for an object that was left out
	blamed   []api.Key        // by the problems of the nodes so far
}

func (q *inquiry) app(root api.Key) *graph.App {
	b := &appBuilder{App: graph.App{Root: root}, q: q, included: map[api.Key]bool{}}
	b.addEntryPoints()
	for done := 0; done < len(b.Nodes); {
		level := b.Nodes[done:]
		b.explain(level)
		for _, n := range level {
			b.addTargets(n)
		}
		done += len(level)
	}
	b.Worst = b.worst()
	essential := len(b.Nodes)
	for _, e := range b.Edges {
		if e.IsIncidental() {
			b.add(e.To, maxAppNodes)
		}
	}
	b.explain(b.Nodes[essential:])
	b.Omitted = len(b.included) - len(b.Nodes)
	b.Edges = slices.DeleteFunc(b.Edges, func(e graph.Edge) bool { return !b.included[e.To] })
	for i, n := range b.Nodes {
		if n.Missing && slices.ContainsFunc(b.Edges, func(e graph.Edge) bool { return e.To == n.Key && e.Failing }) {
			b.Nodes[i].Severity = rule.Error
		}
	}
	return &b.App
}

// add includes an object if there are fewer nodes than limit, and reports whether it is included.
func (b *appBuilder) add(key api.Key, limit int) bool {
	if !b.included[key] {
		b.included[key] = len(b.Nodes) < limit
		if b.included[key] {
			b.Nodes = append(b.Nodes, graph.Node{Key: key, Missing: b.isMissing(key)})
		}
	}
	return b.included[key]
}

func (b *appBuilder) isMissing(key api.Key) bool { return key.Resource != "" && b.q.view.Missing(key) }

// addEntryPoints adds the root and the objects that lead to it. They leave space for their dependencies.
func (b *appBuilder) addEntryPoints() {
	const limit = maxAppNodes / 4
	v := b.q.view
	b.add(b.Root, limit)
	b.add(graph.TopOwner(v, b.Root), limit)
	for i := 0; i < len(b.Nodes); i++ {
		if o := v.Object(b.Nodes[i].Key); o != nil {
			for _, source := range graph.Sources(v, o) {
				if !b.add(graph.TopOwner(v, source), limit) {
					b.Truncated = true
				}
			}
		}
	}
}

// explain sets the reasons of the nodes that exist.
func (b *appBuilder) explain(nodes []graph.Node) {
	var keys []api.Key
	var existing []*graph.Node
	for i, n := range nodes {
		if n.Key.Resource != "" && !n.Missing {
			keys, existing = append(keys, n.Key), append(existing, &nodes[i])
		}
	}
	for i, r := range b.q.explainAll(keys) {
		existing[i].Reason, existing[i].Severity = r, r.Severity
	}
}

// addTargets adds the edges from n, and the targets of those that are not incidental.
func (b *appBuilder) addTargets(n graph.Node) {
	v := b.q.view
	edges := graph.Edges(v, v.Object(n.Key))
	isReplica := func(e graph.Edge) bool {
		return e.Type == graph.Owns || e.Type == graph.Selects && e.To.Resource == "pods"
	}
	var replicas []api.Key
	for _, e := range edges {
		if isReplica(e) {
			replicas = append(replicas, e.To)
		}
	}
	replicas = b.q.representatives(replicas)
	fails := b.fails(n)
	var blamed []api.Key
	if fails {
		blamed = blamedBy(v, n.Reason)
		b.blamed = append(b.blamed, blamed...)
	}
	for _, e := range edges {
		lacksTarget := e.Type != graph.References && b.isMissing(e.To) // a reference can be optional
		// A failed connection can be harmless, or the cause of a problem that only a client of n shows.
		isBlamedConnection := e.Failing && slices.Contains(b.blamed, e.To)
		// A server in the middle of a chain has no problem of its own.
		isWithinChain := (e.Type == graph.Selects || e.Type == graph.Owns) && slices.Contains(b.blamed, e.From) && slices.Contains(b.blamed, e.To)
		e.Failing = isBlamedConnection || isWithinChain || fails && lacksTarget || slices.Contains(blamed, e.To)
		if e.Type == graph.RoutesTo {
			e.Label = strings.Join(graph.Paths(v, v.Object(e.From), e.To), ", ")
		}
		limit := maxAppNodes - reservedAppNodes
		if e.Failing {
			limit = maxAppNodes
		}
		switch {
		case e.IsIncidental():
		case isReplica(e) && !e.Failing && !slices.Contains(replicas, e.To):
			b.add(e.To, 0) // only counts it
			if o := v.Object(e.To); o != nil && !graph.HasWorkload(o) {
				b.Truncated = true
			}
		case !b.add(graph.TopOwner(v, e.To), limit) || !b.add(e.To, limit):
			b.Truncated = true
		}
		b.Edges = append(b.Edges, e)
	}
}

// fails reports whether n has a problem that matters. For a pod or Job, that is up to its workload,
// unless it is the root or the cause of another problem.
func (b *appBuilder) fails(n graph.Node) bool {
	owner := graph.TopOwner(b.q.view, n.Key)
	ownerFails := slices.ContainsFunc(b.Nodes, func(o graph.Node) bool { return o.Key == owner && rule.IsProblem(o.Reason) })
	return rule.IsProblem(n.Reason) && (ownerFails || n.Key == b.Root || slices.Contains(b.blamed, n.Key))
}

// worst selects [graph.App.Worst]. A workload stands for its pods and Jobs.
func (b *appBuilder) worst() api.Key {
	worst := b.Nodes[0]
	if rule.IsProblem(worst.Reason) {
		return worst.Key
	}
	for _, n := range b.Nodes {
		if rule.IsProblem(n.Reason) && n.Severity > worst.Severity && graph.TopOwner(b.q.view, n.Key) == n.Key {
			worst = n
		}
	}
	return worst.Key
}

// representatives returns a few of a workload's pods or Jobs, those that seem to fail first.
func (q *inquiry) representatives(keys []api.Key) []api.Key {
	var suspects []api.Key
	if q.ctx.Err() == nil { // each of many Services can select thousands of pods
		suspects = q.mostSuspect(slices.Clone(keys))
	}
	var failing, others []api.Key
	for _, key := range keys {
		if judge.LacksReplicas(q.view.Object(key)) || slices.Contains(suspects, key) {
			failing = append(failing, key)
		} else {
			others = append(others, key)
		}
	}
	return append(failing, others...)[:min(len(keys), maxAppReplicas)]
}

// blamedBy returns the objects that the problems in r are about, and their workloads.
func blamedBy(v view.View, r *messages.Reason) (keys []api.Key) {
	if !rule.IsProblem(r) {
		return nil
	}
	keys = append(why.Related(r), why.KeyOf(r), graph.TopOwner(v, why.KeyOf(r)))
	for _, c := range r.Causes {
		keys = append(keys, blamedBy(v, c)...)
	}
	return keys
}
