package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/messages"
)

// actors is the page of a machine's supervision trees, or of what stands below one
// actor.
type actors struct {
	Node   string
	Nodes  []string // whose may be looked at
	At     string   // the actor; empty: all trees
	Above  []cell
	Self   *messages.Actor
	State  state
	Search string
	Slow   *table // of all machines
	Table  table
	Pages  pages
	Error  string
}

const family = 30 // more children than that are shown when they are asked for

// What is long for an actor: messages that wait, and time.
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

// slowest are the actors of all machines that took longest for one message.
func (p *Page) slowest(ctx context.Context) *table {
	const most = 8
	t := table{Caption: "Slowest on all nodes", Columns: []column{
		{Name: "Actor"}, {Name: "State"}, {Name: "Longest", Class: "number"}, {Name: "Message"}, {Name: "Mean", Class: "number"}, {Name: "Node"},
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

// branch is an actor with what stands below it.
type branch struct {
	*messages.Actor
	state    state
	below    []*branch
	all      int // actors below, at any depth
	worst    level
	waiting  int64 // messages, its own and theirs
	restarts int64
}

// trees makes branches of actors, which are sorted by nothing in particular.
func trees(actors []*messages.Actor) []*branch {
	actors = slices.SortedFunc(slices.Values(actors), func(a, b *messages.Actor) int {
		return slices.Compare(strings.Split(a.Path, "/"), strings.Split(b.Path, "/"))
	})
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
	a := actors{Node: cmp.Or(asked.Get("node"), p.Node), At: asked.Get("at"), Search: asked.Get("q")}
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
	a.Table = table{Caption: "Actors", Empty: "This actor has no children.", Columns: []column{
		{Name: "Actor"}, {Name: "State"}, {Name: "Queued", Class: "number"}, {Name: "Handled", Class: "number"}, {Name: "Mean", Class: "number"}, {Name: "Restarts", Class: "number"}, {Name: "Description", Class: "minor"},
	}}
	var rows []leaf
	if search := words(a.Search); len(search) > 0 {
		walk(roots, func(b *branch) {
			if matches(search, b.Path, b.state.Word, b.Why) {
				rows = append(rows, leaf{b, 0, b.Path})
			}
		})
		a.Table.Empty = "No matching actors."
	} else {
		rows = drawn(roots, 0)
	}
	rows, a.Pages = cut("actors", asked, rows)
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
}

// drawn are the rows of a tree: large families are left closed.
func drawn(roots []*branch, depth int) (rows []leaf) {
	for _, b := range roots {
		rows = append(rows, leaf{b, depth, b.Path[strings.LastIndexByte(b.Path, '/')+1:]})
		if len(b.below) <= family {
			rows = append(rows, drawn(b.below, depth+1)...)
		}
	}
	return rows
}

func (l leaf) row(node string) []cell {
	s, more := l.state, ""
	if len(l.below) > family {
		more = count(l.all, "actor") + " below"
		if rank(l.worst) > rank(s.Level) {
			s = state{Level: l.worst, Word: "Unhealthy children"}
		}
	}
	if s.needy() && s.Why != "" {
		more = short(s.Why, 100)
		if !s.Since.IsZero() {
			more += " (" + duration.HumanDuration(time.Since(s.Since)) + " ago)"
		}
	}
	return []cell{
		{Text: l.name, Link: query("actors", "node", node, "at", l.Path), Depth: l.depth},
		{State: &s, More: more},
		{Text: number(int(l.Mailbox))},
		{Text: number(int(l.Handled))},
		{Text: mean(l.Actor)},
		{Text: number(int(l.Restarts))},
		{Text: l.Why},
	}
}
