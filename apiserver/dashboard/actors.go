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

	"github.com/troupe-sh/troupe/messages"
)

// actors is the page of a node's supervision trees, or of one actor's subtree.
type actors struct {
	Node   string
	Nodes  []string // the nodes that can be selected
	At     string   // the actor; empty: all trees
	Above  []cell
	Self   *messages.Actor
	State  state
	Search string
	Open   []string // the families that the user has expanded
	Totals string
	Slow   *table // the slowest actors of all nodes
	Table  table
	Pages  pages
	Error  string
}

const (
	maxUnfolded  = 30  // children of a family that are shown without a click
	treePageSize = 300 // rows, so that a whole tree fits on one page

	// recently is how long a restart of an actor is reported.
	recently = time.Hour
)

// The mailbox length and the duration from which an actor counts as behind.
const (
	longMailbox = 1000
	longWait    = 5 * time.Second
)

func ofActor(a *messages.Actor) state {
	at := time.Time{}
	if t := a.GetLastFailureTime(); t != nil {
		at = t.AsTime()
	}
	oldest, handling := a.GetOldest().AsDuration(), a.GetHandlingFor().AsDuration()
	switch {
	case a.State == "Failed":
		return state{bad, "Failed", a.LastFailure, at}
	case handling >= longWait:
		return state{bad, "Blocked", fmt.Sprintf("has been handling %s for %s; %s", a.Handling, took(handling), waiting(a)), time.Now().Add(-handling)}
	case a.Mailbox >= longMailbox, oldest >= longWait:
		return state{poor, "Behind", waiting(a), time.Now().Add(-oldest)}
	case !at.IsZero() && time.Since(at) < recently:
		return state{poor, "Restarted", a.LastFailure, at}
	case a.State == "Running":
		return state{Level: good, Word: a.State}
	case a.State == "Stopped":
		return state{Level: done, Word: a.State}
	}
	return state{Level: busy, Word: a.State}
}

func waiting(a *messages.Actor) string {
	s := count(int(a.Mailbox), "message") + " waiting"
	if d := a.GetOldest().AsDuration(); d > 0 {
		s += ", the oldest for " + took(d)
	}
	return s
}

// slowest lists the actors of all nodes that took longest to handle a message.
func (p *Page) slowest(ctx context.Context) *table {
	const most = 8
	t := table{Caption: "Slowest on all nodes", Columns: []column{
		{Name: "Actor"}, {Name: "State", Class: "status"}, {Name: "Longest", Class: "number"}, {Name: "Message"}, {Name: "Mean", Class: "number"}, {Name: "Node"},
	}}
	all := p.hot(ctx)
	slices.SortStableFunc(all, func(a, b *messages.Actor) int {
		return cmp.Compare(max(b.GetSlowest().AsDuration(), b.GetHandlingFor().AsDuration()), max(a.GetSlowest().AsDuration(), a.GetHandlingFor().AsDuration()))
	})
	for _, a := range all[:min(len(all), most)] {
		if a.GetSlowest().AsDuration() == 0 {
			break
		}
		s := ofActor(a)
		t.Rows = append(t.Rows, []cell{
			{Text: a.Path, Link: query("actors", "node", a.Node, "at", a.Path)},
			{State: &s, More: short(s.Why, 100)},
			{Text: took(a.Slowest.AsDuration())},
			{Text: a.SlowestMessage},
			{Text: mean(a)},
			{Text: a.Node},
		})
	}
	if t.Rows == nil {
		return nil
	}
	return &t
}

func mean(a *messages.Actor) string {
	if a.GetHandled() == 0 {
		return ""
	}
	return took(a.GetBusy().AsDuration() / time.Duration(a.Handled))
}

// branch is an actor with its descendants.
type branch struct {
	*messages.Actor
	state    state
	below    []*branch
	all      int // the number of descendants
	worst    level
	waiting  int64 // queued messages, including the descendants'
	restarts int64
}

// trees builds supervision trees from an unsorted list of actors.
func trees(actors []*messages.Actor) []*branch {
	// A supervisor's path is a prefix of its children's, so it sorts before them.
	actors = slices.SortedFunc(slices.Values(actors), func(a, b *messages.Actor) int { return strings.Compare(a.Path, b.Path) })
	known := make(map[string]*branch, len(actors))
	var roots []*branch
	for _, a := range actors {
		b := &branch{Actor: a, state: ofActor(a), waiting: a.Mailbox, restarts: a.Restarts}
		b.worst = b.state.Level
		known[a.Path] = b
		if above := known[parent(a.Path)]; above != nil {
			above.below = append(above.below, b)
		} else {
			roots = append(roots, b)
		}
	}
	for _, b := range roots {
		b.count()
	}
	return roots
}

func parent(path string) string { return path[:max(0, strings.LastIndexByte(path, '/'))] }

func (b *branch) count() {
	for _, c := range b.below {
		c.count()
		b.all += 1 + c.all
		b.waiting += c.waiting
		b.restarts += c.restarts
		if rank(c.worst) > rank(b.worst) {
			b.worst = c.worst
		}
	}
}

func (p *Page) actors(r *http.Request) (view, error) {
	asked := r.URL.Query()
	a := actors{Node: cmp.Or(asked.Get("node"), p.Node), At: asked.Get("at"), Search: asked.Get("q"), Open: asked["open"]}
	for _, n := range decoded[*corev1.Node](p.Hub.List("nodes", "")) {
		a.Nodes = append(a.Nodes, n.Name)
	}
	if !slices.Contains(a.Nodes, p.Node) {
		a.Nodes = append(a.Nodes, p.Node)
	}
	v := view{"actors", "Actors on " + a.Node, &a}
	all, err := p.actorsOn(r.Context(), a.Node, &messages.ListActors{})
	if err != nil {
		a.Error = fmt.Sprintf("Cannot list the actors of node %s: %v", a.Node, err)
		return v, nil
	}
	if a.At == "" && a.Search == "" && asked.Get("from") == "" {
		a.Slow = p.slowest(r.Context())
	}
	roots := trees(all)
	var queued, restarted int64
	for _, b := range roots {
		queued, restarted = queued+b.waiting, restarted+b.restarts
	}
	a.Totals = fmt.Sprintf("%s, %s in mailboxes, %s since the agent started", count(len(all), "actor"), count(int(queued), "message"), count(int(restarted), "restart"))
	if a.At != "" {
		i := slices.IndexFunc(all, func(m *messages.Actor) bool { return m.Path == a.At })
		if i < 0 {
			return v, missing{fmt.Errorf("actor %s does not exist on node %s", a.At, a.Node)}
		}
		a.Self, a.State = all[i], ofActor(all[i])
		for path := parent(a.At); path != ""; path = parent(path) {
			a.Above = append([]cell{{Text: path[strings.LastIndexByte(path, '/')+1:], Link: query("actors", "node", a.Node, "at", path)}}, a.Above...)
		}
		roots = at(roots, a.At)
	}
	a.Table = table{Caption: "Supervision tree", Class: "tree", Empty: "This actor has no children.", Columns: []column{
		{Name: "Actor"}, {Name: "State"}, {Name: "Mailbox", Class: "number"}, {Name: "Restarts", Class: "number"}, {Name: "Handled", Class: "number minor"}, {Name: "Mean", Class: "number minor"}, {Name: "Description", Class: "text minor"},
	}}
	var rows []leaf
	if search := words(a.Search); len(search) > 0 {
		walk(roots, func(b *branch) {
			if matches(search, b.Path, b.state.Word, b.Why) {
				rows = append(rows, leaf{branch: b, name: b.Path})
			}
		})
		a.Table.Empty = "No matching actors."
	} else {
		rows = a.treeRows(roots, 0)
	}
	size := treePageSize
	if a.At != "" || a.Search != "" {
		size = pageSize
	}
	rows, a.Pages = paginateBy(size, "actors", asked, rows)
	for _, l := range rows {
		a.Table.Rows = append(a.Table.Rows, l.row(a.Node))
	}
	return v, nil
}

func at(roots []*branch, path string) (below []*branch) {
	walk(roots, func(b *branch) {
		if b.Path == path {
			below = b.below
		}
	})
	return below
}

func walk(roots []*branch, do func(*branch)) {
	for _, b := range roots {
		do(b)
		walk(b.below, do)
	}
}

// leaf is a row of the tree.
type leaf struct {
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
func (b *branch) foldable() bool {
	family := slices.ContainsFunc(b.below, func(c *branch) bool { return strings.HasSuffix(c.Kind, "*") })
	return family && (!strings.Contains(b.Kind, "*") || len(b.below) > maxUnfolded)
}

// treeRows flattens a tree. A collapsed family shows only its first children that need attention.
func (a *actors) treeRows(branches []*branch, depth int) (rows []leaf) {
	for _, b := range branches {
		l, children := leaf{branch: b, depth: depth, name: b.Path[strings.LastIndexByte(b.Path, '/')+1:]}, b.below
		if b.foldable() {
			if l.fold = a.foldOf(b.Path); !l.fold.Open {
				children = slices.DeleteFunc(slices.Clone(children), func(c *branch) bool { return rank(c.worst) < rank(poor) })
				children = children[:min(len(children), maxUnfolded)]
			}
		}
		rows = append(append(rows, l), a.treeRows(children, depth+1)...)
	}
	return rows
}

func (a *actors) foldOf(path string) *fold {
	open := slices.DeleteFunc(slices.Clone(a.Open), func(other string) bool { return other == path })
	f := &fold{Open: len(open) < len(a.Open)}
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
func (l leaf) row(node string) []cell {
	name := cell{Text: l.name, Link: query("actors", "node", node, "at", l.Path), Depth: min(l.depth, 6), Fold: l.fold}
	s, mailbox, restarts := l.state, l.Mailbox, l.Restarts
	if l.fold != nil && !l.fold.Open {
		name.More, mailbox, restarts = count(l.all, "actor")+" below", l.waiting, l.restarts
	}
	if !s.needsAttention() {
		s.Why = ""
	} else if s.Why = short(s.Why, 100); s.Why != "" && !s.Since.IsZero() {
		s.Why += " (" + age(s.Since) + " ago)"
	}
	return []cell{
		name,
		stateCell(s),
		{Text: number(int(mailbox))},
		{Text: number(int(restarts))},
		{Text: number(int(l.Handled))},
		{Text: mean(l.Actor)},
		{Text: l.Why},
	}
}
