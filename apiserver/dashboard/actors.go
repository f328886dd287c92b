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
	Nodes  []string        // the nodes that can be selected
	At     string          // the actor; empty: all trees
	Above  []cell          // links to the supervisors of At, outermost first
	Self   *messages.Actor // the actor at At
	State  state           // of Self
	Search string
	Open   []string // the families (supervisors with one child per object) that the user has expanded
	Totals string
	Slow   *table // the slowest actors of all nodes
	Table  table
	Pages  pages
	Error  string
}

const (
	maxUnfolded  = 30  // children of a family that are shown without a click
	treePageSize = 300 // rows, so that a whole tree fits on one page

	// restartReportPeriod is how long a restart of an actor is reported.
	restartReportPeriod = time.Hour
)

// The mailbox length and the duration from which an actor counts as behind.
const (
	longMailbox = 1000
	longWait    = 5 * time.Second
)

// actorState rates an actor's health by its failures and its mailbox.
func actorState(a *messages.Actor) state {
	failedAt := time.Time{}
	if t := a.GetLastFailureTime(); t != nil {
		failedAt = t.AsTime()
	}
	oldest, handling := a.GetOldest().AsDuration(), a.GetHandlingFor().AsDuration()
	switch {
	case a.State == "Failed":
		return state{levelBad, "Failed", a.LastFailure, failedAt}
	case handling >= longWait:
		return state{levelBad, "Blocked", fmt.Sprintf("has been handling %s for %s; %s", a.Handling, formatDuration(handling), describeMailbox(a)), time.Now().Add(-handling)}
	case a.Mailbox >= longMailbox, oldest >= longWait:
		return state{levelPoor, "Behind", describeMailbox(a), time.Now().Add(-oldest)}
	case !failedAt.IsZero() && time.Since(failedAt) < restartReportPeriod:
		return state{levelPoor, "Restarted", a.LastFailure, failedAt}
	case a.State == "Running":
		return state{Level: levelGood, Word: a.State}
	case a.State == "Stopped":
		return state{Level: levelDone, Word: a.State}
	}
	return state{Level: levelBusy, Word: a.State}
}

func describeMailbox(a *messages.Actor) string {
	s := countOf(int(a.Mailbox), "message") + " waiting"
	if d := a.GetOldest().AsDuration(); d > 0 {
		s += ", the oldest for " + formatDuration(d)
	}
	return s
}

// slowestActors lists the actors of all nodes that took longest to handle a message.
func (p *Page) slowestActors(ctx context.Context) *table {
	const maxRows = 8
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
			{Text: a.Path, Link: pageURL("actors", "node", a.Node, "at", a.Path)},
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

func meanHandlingTime(a *messages.Actor) string {
	if a.GetHandled() == 0 {
		return ""
	}
	return formatDuration(a.GetBusy().AsDuration() / time.Duration(a.Handled))
}

// branch is an actor with its descendants.
type branch struct {
	*messages.Actor
	state       state
	children    []*branch
	descendants int // the number of descendants
	worst       level
	queued      int64 // queued messages, including the descendants'
	restarts    int64
}

// buildTrees builds supervision trees from an unsorted list of actors.
func buildTrees(actors []*messages.Actor) []*branch {
	// A supervisor's path is a prefix of its children's, so it sorts before them.
	actors = slices.SortedFunc(slices.Values(actors), func(a, b *messages.Actor) int { return strings.Compare(a.Path, b.Path) })
	byPath := make(map[string]*branch, len(actors))
	var roots []*branch
	for _, a := range actors {
		b := &branch{Actor: a, state: actorState(a), queued: a.Mailbox, restarts: a.Restarts}
		b.worst = b.state.Level
		byPath[a.Path] = b
		if supervisor := byPath[parent(a.Path)]; supervisor != nil {
			supervisor.children = append(supervisor.children, b)
		} else {
			roots = append(roots, b)
		}
	}
	for _, b := range roots {
		b.computeTotals()
	}
	return roots
}

func lastSegment(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// parent returns path without its last segment, and "" for a root.
func parent(path string) string { return path[:max(0, strings.LastIndexByte(path, '/'))] }

// computeTotals computes the totals and the worst level of b and of each descendant.
func (b *branch) computeTotals() {
	for _, c := range b.children {
		c.computeTotals()
		b.descendants += 1 + c.descendants
		b.queued += c.queued
		b.restarts += c.restarts
		if severityRank(c.worst) > severityRank(b.worst) {
			b.worst = c.worst
		}
	}
}

// actors builds the Actors page. Its parameters are node, at (the path of a subtree's root), q (a search) and open
// (the expanded families). A family is a supervisor with one child per object, such as one per pod.
func (p *Page) actors(r *http.Request) (view, error) {
	params := r.URL.Query()
	page := actors{Node: cmp.Or(params.Get("node"), p.Node), At: params.Get("at"), Search: params.Get("q"), Open: params["open"]}
	for _, n := range journal.ListOrSkip[*corev1.Node](p.Hub, "") {
		page.Nodes = append(page.Nodes, n.Name)
	}
	if !slices.Contains(page.Nodes, p.Node) {
		page.Nodes = append(page.Nodes, p.Node)
	}
	v := view{"actors", "Actors on " + page.Node, &page}
	all, err := p.actorsOn(r.Context(), page.Node, &messages.ListActors{})
	if err != nil {
		page.Error = fmt.Sprintf("Cannot list the actors of node %s: %v", page.Node, err)
		return v, nil
	}
	if page.At == "" && page.Search == "" && params.Get("from") == "" { // the first page of the unfiltered list
		page.Slow = p.slowestActors(r.Context())
	}
	roots := buildTrees(all)
	var queued, restarted int64
	for _, b := range roots {
		queued += b.queued
		restarted += b.restarts
	}
	page.Totals = fmt.Sprintf("%s, %s in mailboxes, %s since the agent started", countOf(len(all), "actor"), countOf(int(queued), "message"), countOf(int(restarted), "restart"))
	if page.At != "" {
		i := slices.IndexFunc(all, func(m *messages.Actor) bool { return m.Path == page.At })
		if i < 0 {
			return v, notFound{fmt.Errorf("actor %s does not exist on node %s", page.At, page.Node)}
		}
		page.Self, page.State = all[i], actorState(all[i])
		for path := parent(page.At); path != ""; path = parent(path) {
			supervisor := cell{Text: lastSegment(path), Link: pageURL("actors", "node", page.Node, "at", path)}
			page.Above = slices.Insert(page.Above, 0, supervisor)
		}
		roots = childrenAt(roots, page.At)
	}
	page.Table = table{Caption: "Supervision tree", Class: "tree", Empty: "This actor has no children.", Columns: []column{
		{Name: "Actor"}, {Name: "State"}, {Name: "Mailbox", Class: "number"}, {Name: "Restarts", Class: "number"}, {Name: "Handled", Class: "number minor"}, {Name: "Mean", Class: "number minor"}, {Name: "Description", Class: "text minor"},
	}}
	var rows []treeRow
	if search := searchWords(page.Search); len(search) > 0 {
		walk(roots, func(b *branch) {
			if matches(search, b.Path, b.state.Word, b.Why) {
				rows = append(rows, treeRow{branch: b, name: b.Path})
			}
		})
		page.Table.Empty = "No matching actors."
	} else {
		rows = page.treeRows(roots, 0)
	}
	size := treePageSize
	if page.At != "" || page.Search != "" {
		size = pageSize
	}
	rows, page.Pages = paginateBy(size, "actors", params, rows)
	for _, l := range rows {
		page.Table.Rows = append(page.Table.Rows, l.row(page.Node))
	}
	return v, nil
}

func childrenAt(roots []*branch, path string) (below []*branch) {
	walk(roots, func(b *branch) {
		if b.Path == path {
			below = b.children
		}
	})
	return below
}

func walk(roots []*branch, do func(*branch)) {
	for _, b := range roots {
		do(b)
		walk(b.children, do)
	}
}

// treeRow is a row of the tree.
type treeRow struct {
	*branch
	depth int
	name  string
	fold  *fold
}

// fold is the control that expands or collapses a family.
type fold struct {
	Open bool
	Link string // to the page with Open reversed
}

// foldable reports whether b is a family: an outermost one, or one with too many children to show.
// An actor's kind is its path with * in place of object names.
func (b *branch) foldable() bool {
	family := slices.ContainsFunc(b.children, func(c *branch) bool { return strings.HasSuffix(c.Kind, "*") })
	insideFamily := strings.Contains(b.Kind, "*")
	return family && (!insideFamily || len(b.children) > maxUnfolded)
}

// treeRows flattens a tree. A collapsed family shows only its first children that need attention.
func (a *actors) treeRows(branches []*branch, depth int) (rows []treeRow) {
	for _, b := range branches {
		row := treeRow{branch: b, depth: depth, name: lastSegment(b.Path)}
		children := b.children
		if b.foldable() {
			row.fold = a.foldOf(b.Path)
			if !row.fold.Open {
				children = slices.DeleteFunc(slices.Clone(children), func(c *branch) bool { return severityRank(c.worst) < severityRank(levelPoor) })
				children = children[:min(len(children), maxUnfolded)]
			}
		}
		rows = append(rows, row)
		rows = append(rows, a.treeRows(children, depth+1)...)
	}
	return rows
}

// foldOf returns whether the family at path is expanded, and the link that toggles it.
func (a *actors) foldOf(path string) *fold {
	open := slices.DeleteFunc(slices.Clone(a.Open), func(other string) bool { return other == path })
	f := &fold{Open: slices.Contains(a.Open, path)}
	if !f.Open {
		open = append(open, path)
		slices.Sort(open)
	}
	q := url.Values{"node": {a.Node}, "open": open}
	if a.At != "" {
		q.Set("at", a.At)
	}
	f.Link = "actors?" + q.Encode()
	return f
}

// row returns the cells of l. Those of a collapsed family include the mailboxes and restarts below it.
func (l treeRow) row(node string) []cell {
	name := cell{Text: l.name, Link: pageURL("actors", "node", node, "at", l.Path), Depth: min(l.depth, maxIndent), Fold: l.fold}
	mailbox, restarts := l.Actor.Mailbox, l.Actor.Restarts
	if l.fold != nil && !l.fold.Open {
		name.More = countOf(l.descendants, "actor") + " below"
		mailbox, restarts = l.branch.queued, l.branch.restarts
	}
	s := l.state
	if s.needsAttention() {
		s.Why = abbreviate(s.Why, 100)
	} else {
		s.Why = ""
	}
	if s.Why != "" && !s.Since.IsZero() {
		s.Why += " (" + age(s.Since) + " ago)"
	}
	return []cell{
		name,
		stateCell(s),
		{Text: formatInt(int(mailbox))},
		{Text: formatInt(int(restarts))},
		{Text: formatInt(int(l.Handled))},
		{Text: meanHandlingTime(l.Actor)},
		{Text: l.Why},
	}
}
