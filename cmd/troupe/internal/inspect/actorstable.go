package inspect

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/messages"
)

// This file prints the output of "troupe actors": the supervision tree, --hot and --watch. In a
// messages.Actor, Why is the actor's purpose, Oldest is the age of its oldest queued message, and
// Handling is the message that it is processing now.

func printActors(w io.Writer, opts actorsOptions, actors []*messages.Actor) error {
	switch opts.format {
	case "", output.Wide:
	case output.Name:
		for _, a := range actors {
			if _, err := fmt.Fprintln(w, pathOf(opts, a)); err != nil {
				return err
			}
		}
		return nil
	default:
		return output.Messages(w, opts.format, actors)
	}
	head := []string{"ACTOR", "STATE", "MAILBOX", "RESTARTS", "LAST FAILURE"}
	if opts.format == output.Wide {
		head = append(head, "WHY", "PATH", "OLDEST", "HANDLED", "BUSY", "SLOWEST")
	}
	if opts.allNodes {
		head = append([]string{"NODE"}, head...)
	}
	return output.Table(w, append([][]string{head}, treeRows(opts, actors)...))
}

// pathOf is an actor's path as "actors restart" takes it.
func pathOf(opts actorsOptions, a *messages.Actor) string {
	if opts.allNodes {
		return a.Node + ":" + a.Path
	}
	return a.Path
}

// treeRows returns the supervision tree of each node, with actors indented below their parents.
func treeRows(opts actorsOptions, actors []*messages.Actor) [][]string {
	actors = slices.SortedFunc(slices.Values(actors), func(a, b *messages.Actor) int {
		return cmp.Or(strings.Compare(a.Node, b.Node), slices.Compare(strings.Split(a.Path, "/"), strings.Split(b.Path, "/")))
	})
	out := make([][]string, 0, len(actors))
	for _, a := range actors {
		depth := strings.Count(a.Path, "/")
		name := strings.Repeat("  ", depth) + a.Path[strings.LastIndexByte(a.Path, '/')+1:]
		if opts.match != "" {
			name = a.Path // the filter may have excluded its parents
		}
		row := []string{name, a.State, strconv.FormatInt(a.Mailbox, 10), strconv.FormatInt(a.Restarts, 10), lastFailure(opts.format, a)}
		if opts.format == output.Wide {
			row = append(row, a.Why, pathOf(opts, a), formatProtoDuration(a.Oldest), strconv.FormatInt(a.Handled, 10), formatProtoDuration(a.Busy), slowestMessage(a))
		}
		if opts.allNodes {
			row = append([]string{a.Node}, row...)
		}
		out = append(out, row)
	}
	return out
}

func formatProtoDuration(m *durationpb.Duration) string { return formatDuration(m.AsDuration()) }

// formatDuration rounds d to three significant digits.
func formatDuration(d time.Duration) string {
	step := time.Nanosecond
	for d/step >= 1000 {
		step *= 10
	}
	return d.Round(step).String()
}

// slowestMessage describes the message that took an actor longest, including the one in progress.
func slowestMessage(a *messages.Actor) string {
	took, what := a.Slowest, a.SlowestMessage
	if a.Handling != "" && a.HandlingFor.AsDuration() > took.AsDuration() {
		took, what = a.HandlingFor, a.Handling
	}
	if what == "" {
		return "<none>"
	}
	return formatProtoDuration(took) + " " + what
}

// oldestCall describes the oldest background call of an actor that has one.
func oldestCall(a *messages.Actor) string {
	text := formatProtoDuration(a.OldestCall.Age) + " " + a.OldestCall.Name
	if a.OldestCall.Overdue {
		text += " (overdue)"
	}
	return text
}

// hasFailed reports whether an actor has ever failed. An outline has only the time of the failure.
func hasFailed(a *messages.Actor) bool { return a.LastFailure != "" || a.LastFailureTime != nil }

// lastFailure describes an actor's last failure and its age. Only wide output has the full text.
func lastFailure(format string, a *messages.Actor) string {
	if !hasFailed(a) {
		return "<none>"
	}
	text := cmp.Or(strings.Join(strings.Fields(a.LastFailure), " "), "<hidden>")
	if format != output.Wide {
		text = shorten.Runes(text, 60)
	}
	if a.LastFailureTime == nil {
		return text
	}
	return fmt.Sprintf("%s (%s ago)", text, actorview.Elapsed(a.LastFailureTime, time.Now()))
}

// hotLists are the tables of --hot. Each ranks the actors by score.
var hotLists = []struct {
	title, column string
	score         func(*messages.Actor) int64
	shown         func(format string, a *messages.Actor) string
}{
	{
		"Longest waiting messages", "OLDEST", func(a *messages.Actor) int64 { return int64(a.Oldest.AsDuration()) },
		func(_ string, a *messages.Actor) string { return formatProtoDuration(a.Oldest) },
	},
	{
		"Slowest", "ONE MESSAGE", func(a *messages.Actor) int64 { return int64(max(a.Slowest.AsDuration(), a.HandlingFor.AsDuration())) },
		func(_ string, a *messages.Actor) string { return slowestMessage(a) },
	},
	{
		"Most restarted", "LAST FAILURE", func(a *messages.Actor) int64 { return a.Restarts },
		lastFailure,
	},
	{
		"Oldest calls", "CALL", func(a *messages.Actor) int64 { return int64(a.OldestCall.GetAge().AsDuration()) },
		func(_ string, a *messages.Actor) string { return oldestCall(a) },
	},
}

func printHot(w io.Writer, format string, actors []*messages.Actor) error {
	if format != "" && format != output.Wide {
		return printActors(w, actorsOptions{format: format, allNodes: true}, actors)
	}
	for i, list := range hotLists {
		hot := slices.SortedFunc(slices.Values(actors), func(a, b *messages.Actor) int {
			return cmp.Or(cmp.Compare(list.score(b), list.score(a)), strings.Compare(a.Node, b.Node), strings.Compare(a.Path, b.Path))
		})
		table := [][]string{{"ACTOR", "STATE", "MAILBOX", "HANDLED", "BUSY", "RESTARTS", list.column}}
		for _, a := range hot[:min(len(hot), hotRows)] {
			if list.score(a) > 0 {
				table = append(table, []string{
					a.Node + ":" + a.Path, a.State, strconv.FormatInt(a.Mailbox, 10), strconv.FormatInt(a.Handled, 10),
					formatProtoDuration(a.Busy), strconv.FormatInt(a.Restarts, 10), list.shown(format, a),
				})
			}
		}
		if i > 0 {
			fmt.Fprintln(w)
		}
		if len(table) == 1 { // only the header
			fmt.Fprintf(w, "%s: none\n", list.title)
			continue
		}
		fmt.Fprintf(w, "%s:\n", list.title)
		if err := output.Table(w, table); err != nil {
			return err
		}
	}
	return nil
}

func indent(text string) string {
	if text == "" {
		return ""
	}
	return "    " + strings.ReplaceAll(strings.TrimRight(text, "\n"), "\n", "\n    ")
}

// watchActors prints all actors, and then each that is new, changed or gone.
// The table's columns stay as wide as the first one made them.
func watchActors(ctx context.Context, list func(context.Context) ([]*messages.Actor, error), w io.Writer, opts actorsOptions) error {
	type id struct{ node, path string }
	lastSeen := map[id]*messages.Actor{}
	for first := true; ; first = false {
		actors, err := list(ctx)
		if err != nil {
			return err
		}
		var changed []*messages.Actor
		seen := map[id]bool{}
		for _, a := range actors {
			key := id{a.Node, a.Path}
			seen[key] = true
			if old, ok := lastSeen[key]; !ok || actorChanged(old, a) {
				changed = append(changed, a)
			}
			lastSeen[key] = a
		}
		for key, a := range lastSeen {
			if !seen[key] {
				a.State = "Gone"
				changed = append(changed, a)
				delete(lastSeen, key)
			}
		}
		slices.SortFunc(changed, func(a, b *messages.Actor) int {
			return cmp.Or(strings.Compare(a.Node, b.Node), strings.Compare(a.Path, b.Path))
		})
		machineReadable := opts.format != "" && opts.format != output.Wide
		switch {
		case first, machineReadable && len(changed) > 0:
			err = printActors(w, opts, changed)
		default:
			for _, a := range changed {
				if _, err = fmt.Fprintf(w, "%s  %s  mailbox %d, %d restarts, last failure %s\n", pathOf(opts, a), a.State, a.Mailbox, a.Restarts, lastFailure(opts.format, a)); err != nil {
					break
				}
			}
		}
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(watchInterval):
		}
	}
}

// actorChanged reports whether a watch prints an update. It ignores the statistics of handled messages,
// which change constantly.
func actorChanged(a, b *messages.Actor) bool {
	return a.State != b.State || a.Mailbox != b.Mailbox || a.Restarts != b.Restarts ||
		a.LastFailure != b.LastFailure || !a.LastFailureTime.AsTime().Equal(b.LastFailureTime.AsTime())
}
