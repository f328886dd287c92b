package dashboard

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
)

// busiestPerNode is how many of its busiest actors each node reports.
const busiestPerNode = 20

// busiestActors returns the busiest and most often restarted actors of the nodes that respond, by node. A node that is
// not Ready is queried too, because a failed actor can be the cause.
func (p *Page) busiestActors(ctx context.Context) map[string][]*messages.Actor {
	names := []string{p.Node}
	for _, n := range p.nodesToQuery() {
		if !nodecondition.IsUnreachable(n) && n.Name != p.Node {
			names = append(names, n.Name)
		}
	}
	return queryNodes(names, func(node string) ([]*messages.Actor, error) {
		return p.actorsOn(ctx, node, &messages.ListActors{Hottest: busiestPerNode})
	})
}

func inNodeOrder(byNode map[string][]*messages.Actor) (all []*messages.Actor) {
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		all = append(all, byNode[node]...)
	}
	return all
}

// restartsByNode lists the restarted actors of each node, and the nodes that did not respond. The nodes without
// restarts share the last row.
func restartsByNode(nodes []string, busiest map[string][]*messages.Actor) *table {
	t := &table{Caption: "Restarts on all nodes", Class: "restarted", Columns: []column{{Name: "Node"}, {Name: "Restarts", Class: "number"}, {Name: "Actors", Class: "text"}}}
	var quiet []cell
	for _, node := range nodes {
		name := cell{Text: node, Link: actorLink(node, "")}
		listed, responded := busiest[node]
		restarted := slices.DeleteFunc(slices.Clone(listed), func(a *messages.Actor) bool { return a.Restarts == 0 })
		switch {
		case !responded:
			t.Rows = append(t.Rows, []cell{name, {Text: "unknown"}, {Text: "The node has not responded."}})
		case len(restarted) == 0:
			quiet = append(quiet, name)
		default:
			slices.SortStableFunc(restarted, func(a, b *messages.Actor) int { return cmp.Compare(b.Restarts, a.Restarts) })
			t.Rows = append(t.Rows, []cell{name, {Text: totalRestarts(restarted)}, {Items: limitedCells(restarted, restartedActor)}})
		}
	}
	if len(quiet) == 1 {
		t.Rows = append(t.Rows, []cell{quiet[0], {Text: "0"}, {}})
	} else if len(quiet) > 1 {
		what := "other node"
		if t.Rows == nil {
			what = "node"
		}
		t.Rows = append(t.Rows, []cell{{Text: countOf(len(quiet), what)}, {Text: "0"}, {}})
	}
	return t
}

// totalRestarts adds up the restarts of a node's most restarted actors.
func totalRestarts(restarted []*messages.Actor) string {
	var total int
	for _, a := range restarted {
		total += int(a.Restarts)
	}
	if len(restarted) >= busiestPerNode { // the node may have omitted others
		return "at least " + formatInt(total)
	}
	return formatInt(total)
}

func restartedActor(a *messages.Actor) cell {
	c := cell{Text: a.Path, Link: actorLink(a.Node, a.Path), More: countOf(int(a.Restarts), "restart")}
	if a.LastFailureTime != nil { // an actor also restarts after a sibling's failure
		c.More += ", failed " + actorview.Elapsed(a.LastFailureTime, time.Now()) + " ago: " + abbreviate(a.LastFailure, 120)
	}
	return c
}
