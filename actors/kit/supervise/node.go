// Package supervise runs a declared supervision tree. It starts the actors, restarts a failed
// actor up to its restart limit, escalates beyond that limit as Erlang/OTP does, and reports
// each actor's health. It starts all of Troupe's actors.
package supervise

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
)

// Strategy selects the children that a group restarts when one fails.
type Strategy uint8

// The strategies.
const (
	OneForOne  Strategy = iota // the failed child
	RestForOne                 // the failed child and those declared after it
)

func (s Strategy) String() string {
	if s == RestForOne {
		return "rest for one"
	}
	return "one for one"
}

// Budget is a restart limit for each child, like OTP's restart intensity and period. If a child exceeds it,
// the supervisor fails and is restarted with all its children, which counts against its own supervisor's
// Budget. A declared Family instead suspends the child and retries it with a growing delay.
type Budget struct {
	Restarts int
	Within   time.Duration
}

func (b Budget) String() string { return fmt.Sprintf("%d in %s", b.Restarts, shortDuration(b.Within)) }

// shortDuration formats d without trailing zero units: 1m instead of 1m0s.
func shortDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// LeafBudget is the restart limit for the children that a Leaf spawns.
var LeafBudget = Budget{Restarts: 5, Within: 10 * time.Minute}

// Node declares an actor in a supervision tree, like an OTP child specification. See Group, Leaf and Family.
type Node struct {
	Name     string
	Why      string         // a one-line description of the actor's purpose
	New      actor.Producer // nil for a group
	Strategy Strategy
	Budget   Budget // for each of its children
	Children []Node // of a group

	family  bool
	subject *mailbox.Subject // nil: that of its parent
}

// Group declares a pure supervisor. It starts its children in order, and fails if one stops by itself.
func Group(name string, s Strategy, b Budget, children ...Node) Node {
	return Node{Name: name, Strategy: s, Budget: b, Children: children}
}

// Leaf declares a worker actor.
func Leaf(name, why string, p actor.Producer) Node {
	return Node{Name: name, Why: why, New: p, Budget: LeafBudget}
}

// Family declares a dynamic supervisor: an actor that starts children with Spawn. b is each child's restart limit.
func Family(name, why string, b Budget, p actor.Producer) Node {
	return Node{Name: name, Why: why, New: p, Budget: b, family: true}
}

// Mermaid writes the tree below n as a flowchart, in the order of declaration.
func (n Node) Mermaid(w io.Writer) error {
	_, err := io.WriteString(w, "flowchart TD\n"+n.draw("", ""))
	return err
}

// draw returns the Mermaid lines of n and its descendants. parent is the parent's Mermaid identifier, and id the
// parent's path. Both are empty for the root.
func (n Node) draw(parent, id string) string {
	id += "/" + n.Name
	label := n.Name
	if n.Why != "" {
		label += "<br/>" + strings.ReplaceAll(n.Why, `"`, "#quot;")
	}
	if n.New == nil {
		label += fmt.Sprintf("<br/><i>%s, %s</i>", n.Strategy, n.Budget)
	}
	if n.family {
		label += fmt.Sprintf("<br/><i>each child %s</i>", n.Budget)
	}
	// Mermaid identifiers cannot contain slashes. Actor names contain no underscores, so keys stay unique.
	key := strings.ReplaceAll(strings.TrimPrefix(id, "/"), "/", "_")
	out := fmt.Sprintf("  %s[\"%s\"]\n", key, label)
	if parent != "" {
		out += fmt.Sprintf("  %s --> %s\n", parent, key)
	}
	for _, c := range n.Children {
		out += c.draw(key, id)
	}
	return out
}

// validate rejects invalid and duplicate names in the tree below n.
func (n Node) validate() error {
	if n.Name == "" || strings.Contains(n.Name, "/") {
		return fmt.Errorf("supervise: invalid actor name %q: it must not be empty or contain a slash", n.Name)
	}
	seen := map[string]bool{}
	for _, c := range n.Children {
		if seen[c.Name] {
			return fmt.Errorf("supervise: %s has two children named %s", n.Name, c.Name)
		}
		seen[c.Name] = true
		if err := c.validate(); err != nil {
			return err
		}
	}
	return nil
}
