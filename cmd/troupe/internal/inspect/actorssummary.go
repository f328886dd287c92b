package inspect

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/messages"
)

// This file prints "troupe actors --summary". An actor's kind is its path with * in place of run-time
// names, such as node/pods/*. A family is a supervisor with one such child per object. A tree is all the
// actors below one root, the first element of the path.

const (
	actorRunning = "Running"
	// containerKind is the kind of a pod worker's children.
	containerKind = "node/pods/*/*"

	summaryNamesWidth  = 36 // characters of example names in a row
	summaryFailureRows = 8
)

// printActorSummary prints one row for the fixed actors of each tree, one row for the children of each
// family, and then the actors that have failed or restarted. The actors of several nodes are added up.
func printActorSummary(w io.Writer, opts actorsOptions, actors []*messages.Actor) error {
	groups := map[string][]*messages.Actor{} // by tree name or dynamic kind
	nodes := map[string]int64{}              // restarts by node
	for _, a := range actors {
		key := a.Kind
		if !actorview.IsFamilyMember(a) {
			key, _, _ = strings.Cut(a.Path, "/")
		}
		groups[key] = append(groups[key], a)
		nodes[a.Node] += a.Restarts
	}
	rows := [][]string{{"SUPERVISOR", "ACTORS", "RESTARTS", "NAMES"}}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		var restarts int64
		for _, a := range groups[key] {
			restarts += a.Restarts
		}
		label := groupLabel(key)
		if opts.match != "" {
			label = key // the filter may have excluded its parents
		}
		rows = append(rows, []string{label, actorview.CountStates(groups[key]), strconv.FormatInt(restarts, 10), exampleNames(groups[key])})
	}
	if err := output.Table(w, rows); err != nil {
		return err
	}
	where := fmt.Sprintf("%d nodes", len(nodes))
	if len(nodes) == 1 {
		where = "node " + actors[0].Node
	}
	if _, err := fmt.Fprintf(w, "\nActors on %s: %s\n", where, actorview.CountStates(actors)); err != nil {
		return err
	}
	if len(nodes) > 1 {
		opts.allNodes = true // a path needs its node
		for _, a := range groups[actorview.ControlTree] {
			if a.Path == actorview.ControlTree {
				fmt.Fprintf(w, "Control tree: on node %s\n", a.Node)
			}
		}
		fmt.Fprintf(w, "Restarts: %s\n", restartsByNode(nodes))
	}
	return printFailedActors(w, opts, actors)
}

// restartsByNode returns a text such as "3 on n2, 1 on n1", for the nodes that have any.
func restartsByNode(restarts map[string]int64) string {
	var parts []string
	mostFirst := func(a, b string) int { return cmp.Or(cmp.Compare(restarts[b], restarts[a]), strings.Compare(a, b)) }
	for _, node := range slices.SortedFunc(maps.Keys(restarts), mostFirst) {
		if restarts[node] > 0 {
			parts = append(parts, fmt.Sprintf("%d on %s", restarts[node], node))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

// groupLabel names the supervisor of a group, and indents a family below its tree.
func groupLabel(key string) string {
	name := path.Base(strings.TrimRight(key, "/*"))
	if key == containerKind {
		name = "each pod"
	}
	return strings.Repeat("  ", strings.Count(key, "*")) + name
}

// exampleNames lists as many distinct names as fit into a row, without those of the roots and those
// that an outline hides.
func exampleNames(actors []*messages.Actor) string {
	distinct := map[string]bool{}
	for _, a := range actors {
		if parent, name := path.Split(a.Path); parent != "" && name != "*" {
			distinct[name] = true
		}
	}
	var shown []string
	for _, name := range slices.Sorted(maps.Keys(distinct)) {
		if len(shown) > 0 && len(strings.Join(shown, ", ")+", "+name) > summaryNamesWidth {
			shown = append(shown, "...")
			break
		}
		shown = append(shown, shorten.Runes(name, summaryNamesWidth))
	}
	return strings.Join(shown, ", ")
}

// printFailedActors lists the actors that are still down, and then those that have restarted, each with the
// latest failure first.
func printFailedActors(w io.Writer, opts actorsOptions, actors []*messages.Actor) error {
	var down, restarted []*messages.Actor
	for _, a := range actors {
		switch {
		case hasFailed(a) && a.State != actorRunning:
			down = append(down, a)
		case a.Restarts > 0:
			restarted = append(restarted, a)
		}
	}
	latestFirst := func(a, b *messages.Actor) int {
		return cmp.Or(b.LastFailureTime.AsTime().Compare(a.LastFailureTime.AsTime()), strings.Compare(pathOf(opts, a), pathOf(opts, b)))
	}
	slices.SortFunc(down, latestFirst)
	slices.SortFunc(restarted, latestFirst)
	all := slices.Concat(down, restarted)
	if len(all) == 0 {
		return nil
	}
	rows := [][]string{{"FAILED OR RESTARTED", "STATE", "RESTARTS", "LAST FAILURE"}}
	for _, a := range all[:min(len(all), summaryFailureRows)] {
		rows = append(rows, []string{pathOf(opts, a), a.State, strconv.FormatInt(a.Restarts, 10), lastFailure("", a)})
	}
	fmt.Fprintln(w)
	if err := output.Table(w, rows); err != nil || len(all) <= summaryFailureRows {
		return err
	}
	_, err := fmt.Fprintf(w, "and %d more; \"troupe actors -A\" lists all actors\n", len(all)-summaryFailureRows)
	return err
}
