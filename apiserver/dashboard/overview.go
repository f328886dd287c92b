package dashboard

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The limits of the overview. The list of problems has those of "troupe why".
const (
	maxWarnings      = 25
	maxOverviewNodes = 12
)

// overview is the start page.
type overview struct {
	List     *problemList
	Headline string    // empty: there is nothing to list
	Warnings []problem // about memory and actors, which "why" does not cover
	Apps     table
	Pages    pages // of Apps
	Machines table
	Nodes    int
	Totals   []total

	Restricted bool // the user is not a cluster administrator
}

type total struct {
	Count int
	What  string
	Link  string
	Parts []string
}

func (p *Page) overview(r *http.Request) (view, error) {
	ctx := r.Context()
	nodes := journal.ListOrSkip[*corev1.Node](p.Hub, "")
	o := overview{Nodes: len(nodes), Restricted: p.restricted(), Totals: p.totals()}
	var actorWarnings []problem
	var queries querygroup.Group
	queries.Go(func() { o.List = p.listProblems(ctx, p.namespace) })
	queries.Go(func() { o.Apps, o.Pages = p.appTable(ctx, r.URL.Query()) })
	if !p.restricted() {
		queries.Go(func() { actorWarnings = p.actorWarnings(ctx) })
	}
	summaries := p.summarizeNodes(ctx, nodes)
	queries.Wait()
	warnings := append(memoryWarnings(summaries), actorWarnings...)
	slices.SortStableFunc(warnings, compareBy(func(w problem) int { return -severityRank(w.State.Level) }))
	o.Warnings = warnings[:min(len(warnings), maxWarnings)]
	if len(warnings) > 0 {
		o.Headline = o.List.Headline() + ", " + countOf(len(warnings), "warning")
	} else if !o.List.empty() {
		o.Headline = o.List.Headline()
	}
	slices.SortStableFunc(summaries, func(a, b nodeSummary) int {
		return cmp.Or(cmp.Compare(b.severity(), a.severity()), cmp.Compare(b.utilization(), a.utilization()))
	})
	o.Machines = table{
		Caption: "Nodes", Columns: unsorted(nodeColumns()), Empty: "No node has joined yet.",
		Rows: p.nodeRows(ctx, summaries[:min(len(summaries), maxOverviewNodes)]),
	}
	return view{"overview", "Overview", o}, nil
}

// kindAndNamespace returns a text such as "Pod in shop".
func (p *Page) kindAndNamespace(k api.Key) string {
	kind := k.Resource
	if known := p.Hub.KindFor(k.Resource); known != nil { // else its CRD was deleted
		kind = known.Kind
	}
	if k.Namespace == "" {
		return kind
	}
	return kind + " in " + k.Namespace
}

// actorWarnings returns the actors that have failed or are behind.
func (p *Page) actorWarnings(ctx context.Context) (all []problem) {
	for _, a := range inNodeOrder(p.busiestActors(ctx)) {
		if s := actorState(a); s.needsAttention() {
			all = append(all, problem{State: s, Name: a.Path, Kind: "Actor on " + a.Node, Link: actorLink(a.Node, a.Path)})
		}
	}
	return all
}

// totals counts the objects of each kind except Node. Pods come first, broken down by status.
func (p *Page) totals() []total {
	pods := journal.ListOrSkip[*corev1.Pod](p.Hub, p.namespace)
	n := map[level]int{}
	for _, o := range pods {
		n[phaseOf(o).Level]++
	}
	t := total{len(pods), "Pods", pageURL(podResource, "ns", p.namespace), nil}
	for _, part := range []state{{Level: levelGood, Word: "ready"}, {Level: levelBusy, Word: "not ready"}, {Level: levelDone, Word: "completed"}} {
		if n[part.Level] > 0 {
			t.Parts = append(t.Parts, formatInt(n[part.Level])+" "+part.Word)
		}
	}
	var others []total
	for _, k := range p.Hub.Kinds() {
		resource := k.GroupResource().String()
		if n := p.Hub.Count(resource, p.namespace); n > 0 && resource != podResource && resource != nodeResource {
			others = append(others, total{Count: n, What: plural(k), Link: pageURL(resource, "ns", p.namespace)})
		}
	}
	slices.SortFunc(others, compareBy(func(t total) string { return t.What }))
	return append([]total{t}, others...)
}
