package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
)

// actors is the page of the control tree and one node's supervision trees, or of one actor's subtree.
type actors struct {
	Node     string
	Nodes    []string      // the nodes that can be selected
	At       string        // the actor; empty: all trees
	Self     *actorDetails // of the actor at At
	Search   string
	Totals   string
	Restarts *table // of all nodes; nil in a single-node cluster
	Control  *actorBox
	Leader   string     // the node of Control
	Trees    []actorBox // of Node
	Found    *table     // replaces the trees during a search
	Slow     *table     // the slowest actors of all nodes
	Pages    pages
	Errors   []string
}

// actors builds the Actors page. Its parameters are node, at (the path of a subtree's root) and q (a search).
func (p *Page) actors(r *http.Request) (view, error) {
	params := r.URL.Query()
	page := &actors{Node: cmp.Or(params.Get("node"), p.Node), At: params.Get("at"), Search: params.Get("q"), Leader: p.Node}
	if p.Leader != nil {
		page.Leader = p.Leader()
	}
	if actorview.InControlTree(page.At) { // a link keeps working after an election
		page.Node = cmp.Or(page.Leader, page.Node)
	}
	for _, n := range journal.ListOrSkip[*corev1.Node](p.Hub, "") {
		page.Nodes = append(page.Nodes, n.Name)
	}
	if !slices.Contains(page.Nodes, p.Node) {
		page.Nodes = append(page.Nodes, p.Node)
	}
	v := view{"actors", "Actors", page}
	if page.At != "" {
		v.Title = lastSegment(page.At) + " · Actors on " + page.Node
		return v, p.showSubtree(r.Context(), page, params)
	}
	var busiest map[string][]*messages.Actor
	var queries querygroup.Group
	if page.Search == "" {
		queries.Go(func() { busiest = p.busiestActors(r.Context()) })
	}
	roots, all := buildTrees(p.withControlTree(r.Context(), page))
	queries.Wait()
	if page.Search != "" {
		page.search(params, all)
		return v, nil
	}
	page.drawTrees(roots)
	page.Slow = slowestActors(inNodeOrder(busiest))
	if len(page.Nodes) > 1 {
		page.Restarts = restartsByNode(page.Nodes, busiest)
	}
	return v, nil
}

// withControlTree lists the actors of page.Node, and the leader's control tree. It sets page.Totals and page.Errors.
func (p *Page) withControlTree(ctx context.Context, page *actors) []*messages.Actor {
	var control []*messages.Actor
	var controlErr error
	var queries querygroup.Group
	isElsewhere := page.Leader != "" && page.Leader != page.Node
	if isElsewhere {
		queries.Go(func() {
			control, controlErr = p.actorsOn(ctx, page.Leader, &messages.ListActors{Match: actorview.ControlTree + "**"})
		})
	}
	listed, err := p.actorsOn(ctx, page.Node, &messages.ListActors{})
	queries.Wait()
	if err != nil {
		page.cannotList(page.Node, err)
	} else {
		page.Totals = actorTotals(listed)
	}
	if controlErr != nil {
		page.cannotList(page.Leader, controlErr)
	} else if page.Leader == "" {
		page.Errors = append(page.Errors, "The control tree is unavailable, because this server knows no leader.")
	}
	if isElsewhere { // a former leader may still be stopping its own control tree
		listed = slices.DeleteFunc(listed, func(a *messages.Actor) bool { return actorview.InControlTree(a.Path) })
	}
	return append(listed, control...)
}

func (a *actors) cannotList(node string, err error) {
	a.Errors = append(a.Errors, fmt.Sprintf("Cannot list the actors of node %s: %s", node, status.Convert(err).Message()))
}

// drawTrees sets a.Control and a.Trees. The tree that runs the pods comes first.
func (a *actors) drawTrees(roots []*branch) {
	for _, root := range roots {
		switch drawn := root.drawFolded(); root.Path {
		case actorview.ControlTree:
			a.Control, a.Leader = &drawn, root.Node
		case nodeTree:
			a.Trees = slices.Insert(a.Trees, 0, drawn)
		default:
			a.Trees = append(a.Trees, drawn)
		}
	}
}

// showSubtree fills the page of the actor at page.At.
func (p *Page) showSubtree(ctx context.Context, page *actors, params url.Values) error {
	listed, err := p.actorsOn(ctx, page.Node, &messages.ListActors{})
	if err != nil {
		page.cannotList(page.Node, err)
		return nil
	}
	_, all := buildTrees(listed)
	i := slices.IndexFunc(all, func(b *branch) bool { return b.Path == page.At })
	if i < 0 {
		return notFound{fmt.Errorf("actor %s does not exist on node %s", page.At, page.Node)}
	}
	self := all[i]
	page.Self = describeActor(page.Node, self)
	if page.Search != "" {
		page.search(params, all)
	} else if len(self.children) > 0 {
		children := slices.SortedStableFunc(slices.Values(self.children), worstBranchFirst)
		children, page.Pages = paginate("actors", params, children)
		page.Trees = []actorBox{self.draw(children)}
	}
	return nil
}

func actorTotals(all []*messages.Actor) string {
	var queued, restarted int
	for _, a := range all {
		queued += int(a.Mailbox)
		restarted += int(a.Restarts)
	}
	return fmt.Sprintf("%s, %s in mailboxes, %s since the agent started", countOf(len(all), "actor"), countOf(queued, "message"), countOf(restarted, "restart"))
}

// search lists the actors below a.At that match a.Search.
func (a *actors) search(params url.Values, all []*branch) {
	words := searchWords(a.Search)
	var found []*branch
	for _, b := range all {
		isBelow := a.At == "" || strings.HasPrefix(b.Path, a.At+"/")
		if isBelow && matches(words, b.Path, b.state.Word, b.Why) {
			found = append(found, b)
		}
	}
	found, a.Pages = paginate("actors", params, found)
	a.Found = &table{Caption: "Matching actors", Empty: "No matching actors.", Columns: []column{
		{Name: "Actor"}, {Name: "State", Class: "status"}, {Name: "Mailbox", Class: "number"}, {Name: "Restarts", Class: "number"}, {Name: "Description", Class: "text minor"},
	}}
	for _, b := range found {
		a.Found.Rows = append(a.Found.Rows, []cell{
			{Text: b.Path, Link: actorLink(b.Node, b.Path)},
			stateCell(b.state),
			{Text: formatInt(int(b.Mailbox))},
			{Text: formatInt(int(b.Restarts))},
			{Text: b.Why},
		})
	}
}

// slowestActors lists the actors of all nodes that took longest to handle a message.
func slowestActors(all []*messages.Actor) *table {
	const maxRows = 5
	t := table{Caption: "Slowest on all nodes", Columns: []column{
		{Name: "Actor"}, {Name: "State", Class: "status"}, {Name: "Longest", Class: "number"}, {Name: "Message"}, {Name: "Mean", Class: "number"}, {Name: "Node"},
	}}
	longest := func(a *messages.Actor) time.Duration { // including the message in progress
		return max(a.GetSlowest().AsDuration(), a.GetHandlingFor().AsDuration())
	}
	slices.SortStableFunc(all, func(a, b *messages.Actor) int { return cmp.Compare(longest(b), longest(a)) })
	for _, a := range all[:min(len(all), maxRows)] {
		if a.GetSlowest().AsDuration() == 0 {
			break
		}
		s := actorState(a)
		t.Rows = append(t.Rows, []cell{
			{Text: a.Path, Link: actorLink(a.Node, a.Path)},
			{State: &s, More: abbreviate(s.Why, 100)},
			{Text: formatDuration(a.Slowest.AsDuration())},
			{Text: a.SlowestMessage},
			{Text: meanHandlingTime(a)},
			{Text: a.Node},
		})
	}
	if t.Rows == nil {
		return nil
	}
	return &t
}
