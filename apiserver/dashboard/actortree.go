package dashboard

import (
	"cmp"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
)

// This file arranges actors as supervision trees. The style sheet draws the boxes and lines, so a tree adapts to the
// width of the screen.

const (
	maxUnfolded = 8  // how many failed or restarted children a folded supervisor shows
	maxNamed    = 12 // how many members a featured family shows in all

	nodeTree = "node"
	hostTree = "host" // its services are folded like the members of a family
)

// featured are the families of pods and Services. They come first, and also show healthy members.
var featured = []string{"control/controllers/pods", "control/controllers/services", "node/pods", "node/proxy"}

// branch is an actor with its descendants.
type branch struct {
	*messages.Actor
	state    state
	children []*branch

	// These include the descendants.
	worst    level
	restarts int64
}

// buildTrees builds supervision trees from an unsorted list of actors. It returns their roots, and all branches
// sorted by path.
func buildTrees(actors []*messages.Actor) (roots, all []*branch) {
	byPath := make(map[string]*branch, len(actors))
	// A supervisor's path is a prefix of its children's, so it sorts before them.
	for _, a := range slices.SortedFunc(slices.Values(actors), compareBy((*messages.Actor).GetPath)) {
		b := &branch{Actor: a, state: actorState(a)}
		byPath[a.Path] = b
		all = append(all, b)
		if supervisor := byPath[parent(a.Path)]; supervisor != nil {
			supervisor.children = append(supervisor.children, b)
		} else {
			roots = append(roots, b)
		}
	}
	for _, b := range roots {
		b.computeTotals()
	}
	return roots, all
}

func lastSegment(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// parent returns path without its last segment, and "" for a root.
func parent(path string) string { return path[:max(0, strings.LastIndexByte(path, '/'))] }

// computeTotals computes the restarts and the worst level of b and of each descendant.
func (b *branch) computeTotals() {
	b.worst, b.restarts = b.state.Level, b.Restarts
	for _, c := range b.children {
		c.computeTotals()
		b.restarts += c.restarts
		if severityRank(c.worst) > severityRank(b.worst) {
			b.worst = c.worst
		}
	}
}

// standsOut reports whether b or a descendant needs attention or has ever restarted.
func (b *branch) standsOut() bool {
	return b.restarts > 0 || state{Level: b.worst}.needsAttention()
}

func worstBranchFirst(a, b *branch) int {
	return cmp.Or(cmp.Compare(severityRank(b.worst), severityRank(a.worst)), cmp.Compare(b.restarts, a.restarts))
}

// strategy describes how b supervises its children. Only the children report that, so it is "" without any.
func (b *branch) strategy() string {
	if len(b.children) == 0 || b.children[0].Supervision == nil {
		return ""
	}
	s := b.children[0].Supervision
	return s.Strategy + ", " + actorview.RestartLimit(s)
}

// actorBox is an actor in the drawing, with the children that the drawing shows.
type actorBox struct {
	Name, Link string
	Purpose    string
	State      state
	Restarts   int
	Strategy   string
	Members    string // of a family or the host tree, counted by state

	Branches []actorBox // children with a line of their own to their supervisor
	Families []actorBox // healthy families, which share one line
	Workers  []actorBox // healthy children without children, which share another
	Omitted  int        // members that stand out, beyond maxUnfolded
	Unnamed  int        // healthy members of a featured family, beyond maxNamed
}

// HasChildren reports whether any line starts at the box.
func (b actorBox) HasChildren() bool { return len(b.Workers)+len(b.Families)+len(b.Branches) > 0 }

// folds reports whether the drawing of b counts its child c, instead of always showing it.
func (b *branch) folds(c *branch) bool {
	return b.Path == hostTree || actorview.IsFamilyMember(c.Actor)
}

// draw returns the box of b with the given children, whose families are folded.
func (b *branch) draw(children []*branch) actorBox {
	drawn := actorBox{
		Name: lastSegment(b.Path), Link: actorLink(b.Node, b.Path), Purpose: b.Why,
		State: b.state, Restarts: int(b.Restarts), Strategy: b.strategy(),
	}
	drawn.State.Why = abbreviate(b.state.Why, 120)
	var members []*messages.Actor
	for _, c := range b.children {
		if b.folds(c) {
			members = append(members, c.Actor)
		}
	}
	if len(members) > 0 {
		drawn.Members = actorview.CountStates(members)
	}
	var first []actorBox
	for _, c := range children {
		switch child := c.drawFolded(); {
		case child.HasChildren() && slices.Contains(featured, c.Path):
			first = append(first, child)
		case c.standsOut(), child.HasChildren():
			drawn.Branches = append(drawn.Branches, child)
		case len(c.children) > 0 && !b.folds(c):
			drawn.Families = append(drawn.Families, child)
		default:
			drawn.Workers = append(drawn.Workers, child)
		}
	}
	drawn.Branches = append(first, drawn.Branches...)
	return drawn
}

// drawFolded returns the box of b with its fixed children, and with the members of its family that stand out. A featured
// family adds healthy members.
func (b *branch) drawFolded() actorBox {
	var fixed, members, healthy []*branch
	for _, c := range b.children {
		switch {
		case !b.folds(c):
			fixed = append(fixed, c)
		case c.standsOut():
			members = append(members, c)
		case slices.Contains(featured, b.Path):
			healthy = append(healthy, c)
		}
	}
	slices.SortStableFunc(members, worstBranchFirst)
	shown := min(len(members), maxUnfolded)
	named := min(len(healthy), maxNamed-shown)
	drawn := b.draw(slices.Concat(fixed, members[:shown], healthy[:named]))
	drawn.Omitted, drawn.Unnamed = len(members)-shown, len(healthy)-named
	return drawn
}
