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

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// actors is the page of a node's supervision trees, or of one actor's subtree.
type actors struct {
	Node   string
	Nodes  []string      // the nodes that can be selected
	At     string        // the actor; empty: all trees
	Self   *actorDetails // of the actor at At
	Search string
	Totals string
	Trees  []actorBox
	Found  *table // replaces Trees during a search
	Slow   *table // the slowest actors of all nodes
	Pages  pages
	Error  string
}

// actors builds the Actors page. Its parameters are node, at (the path of a subtree's root) and q (a search).
func (p *Page) actors(r *http.Request) (view, error) {
	params := r.URL.Query()
	page := actors{Node: cmp.Or(params.Get("node"), p.Node), At: params.Get("at"), Search: params.Get("q")}
	for _, n := range journal.ListOrSkip[*corev1.Node](p.Hub, "") {
		page.Nodes = append(page.Nodes, n.Name)
	}
	if !slices.Contains(page.Nodes, p.Node) {
		page.Nodes = append(page.Nodes, p.Node)
	}
	v := view{"actors", "Actors on " + page.Node, &page}
	listed, err := p.actorsOn(r.Context(), page.Node, &messages.ListActors{})
	if err != nil {
		page.Error = fmt.Sprintf("Cannot list the actors of node %s: %v", page.Node, err)
		return v, nil
	}
	roots, all := buildTrees(listed)
	page.Totals = actorTotals(listed)
	var self *branch
	if page.At != "" {
		i := slices.IndexFunc(all, func(b *branch) bool { return b.Path == page.At })
		if i < 0 {
			return v, notFound{fmt.Errorf("actor %s does not exist on node %s", page.At, page.Node)}
		}
		self = all[i]
		page.Self = describeActor(page.Node, self)
	}
	switch {
	case page.Search != "":
		page.search(params, all)
	case self == nil:
		for _, root := range roots {
			page.Trees = append(page.Trees, root.drawFolded(page.Node))
		}
		page.Slow = p.slowestActors(r.Context())
	case len(self.children) > 0:
		children := slices.SortedStableFunc(slices.Values(self.children), worstBranchFirst)
		children, page.Pages = paginate("actors", params, children)
		page.Trees = []actorBox{self.draw(page.Node, children)}
	}
	return v, nil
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
			{Text: b.Path, Link: actorLink(a.Node, b.Path)},
			stateCell(b.state),
			{Text: formatInt(int(b.Mailbox))},
			{Text: formatInt(int(b.Restarts))},
			{Text: b.Why},
		})
	}
}

// slowestActors lists the actors of all nodes that took longest to handle a message.
func (p *Page) slowestActors(ctx context.Context) *table {
	const maxRows = 5
	t := table{Caption: "Slowest on all nodes", Columns: []column{
		{Name: "Actor"}, {Name: "State", Class: "status"}, {Name: "Longest", Class: "number"}, {Name: "Message"}, {Name: "Mean", Class: "number"}, {Name: "Node"},
	}}
	all := p.busiestActors(ctx)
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
