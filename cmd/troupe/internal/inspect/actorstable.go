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
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

func printActors(w io.Writer, asked actorsAsked, actors []*messages.Actor) error {
	switch asked.format {
	case "", output.Wide:
	case output.Name:
		for _, a := range actors {
			if _, err := fmt.Fprintln(w, pathOf(asked, a)); err != nil {
				return err
			}
		}
		return nil
	default:
		return output.Messages(w, asked.format, actors)
	}
	head := []string{"ACTOR", "STATE", "MAILBOX", "RESTARTS", "LAST FAILURE"}
	if asked.format == output.Wide {
		head = append(head, "WHY", "PATH", "OLDEST", "HANDLED", "BUSY", "SLOWEST")
	}
	if asked.all {
		head = append([]string{"NODE"}, head...)
	}
	return output.Table(w, append([][]string{head}, rows(asked, actors)...))
}

// pathOf is an actor's path as "actors restart" takes it.
func pathOf(asked actorsAsked, a *messages.Actor) string {
	if asked.all {
		return a.Node + ":" + a.Path
	}
	return a.Path
}

// rows draws the trees: each actor under its parent, machine by machine.
func rows(asked actorsAsked, actors []*messages.Actor) [][]string {
	actors = slices.SortedFunc(slices.Values(actors), func(a, b *messages.Actor) int {
		return cmp.Or(strings.Compare(a.Node, b.Node), slices.Compare(strings.Split(a.Path, "/"), strings.Split(b.Path, "/")))
	})
	out := make([][]string, 0, len(actors))
	for _, a := range actors {
		depth := strings.Count(a.Path, "/")
		name := strings.Repeat("  ", depth) + a.Path[strings.LastIndexByte(a.Path, '/')+1:]
		if asked.match != "" {
			name = a.Path // its parents may not be there
		}
		row := []string{name, a.State, strconv.FormatInt(a.Mailbox, 10), strconv.FormatInt(a.Restarts, 10), failure(asked.format, a)}
		if asked.format == output.Wide {
			row = append(row, a.Why, pathOf(asked, a), short(a.Oldest), strconv.FormatInt(a.Handled, 10), short(a.Busy), slowest(a))
		}
		if asked.all {
			row = append([]string{a.Node}, row...)
		}
		out = append(out, row)
	}
	return out
}

func short(m *durationpb.Duration) string { return took(m.AsDuration()) }

// took is a duration with three digits.
func took(d time.Duration) string {
	step := time.Nanosecond
	for d/step >= 1000 {
		step *= 10
	}
	return d.Round(step).String()
}

// slowest is what took an actor longest, which it may be busy with still.
func slowest(a *messages.Actor) string {
	took, what := a.Slowest, a.SlowestMessage
	if a.Handling != "" && a.HandlingFor.AsDuration() > took.AsDuration() {
		took, what = a.HandlingFor, a.Handling
	}
	if what == "" {
		return "<none>"
	}
	return short(took) + " " + what
}

// failure is an actor's last one: its first words and how long ago, in full
// when there is room.
func failure(format string, a *messages.Actor) string {
	if a.LastFailure == "" {
		return "<none>"
	}
	text := strings.Join(strings.Fields(a.LastFailure), " ")
	if r := []rune(text); format != output.Wide && len(r) > 60 {
		text = string(r[:59]) + "…"
	}
	if a.LastFailureTime == nil {
		return text
	}
	return fmt.Sprintf("%s (%s ago)", text, duration.HumanDuration(time.Since(a.LastFailureTime.AsTime())))
}

// hotLists are what --hot shows, each with how hot an actor is in it.
var hotLists = []struct {
	title, column string
	heat          func(*messages.Actor) int64
	shown         func(*messages.Actor) string
}{
	{
		"Longest waiting messages", "OLDEST", func(a *messages.Actor) int64 { return int64(a.Oldest.AsDuration()) },
		func(a *messages.Actor) string { return short(a.Oldest) },
	},
	{
		"Slowest", "ONE MESSAGE", func(a *messages.Actor) int64 { return int64(max(a.Slowest.AsDuration(), a.HandlingFor.AsDuration())) },
		slowest,
	},
	{
		"Most restarted", "LAST FAILURE", func(a *messages.Actor) int64 { return a.Restarts },
		func(a *messages.Actor) string { return failure("", a) },
	},
}

func printHot(w io.Writer, format string, actors []*messages.Actor) error {
	if format != "" && format != output.Wide {
		return printActors(w, actorsAsked{format: format, all: true}, actors)
	}
	for i, list := range hotLists {
		hot := slices.SortedFunc(slices.Values(actors), func(a, b *messages.Actor) int {
			return cmp.Or(cmp.Compare(list.heat(b), list.heat(a)), strings.Compare(a.Node, b.Node), strings.Compare(a.Path, b.Path))
		})
		table := [][]string{{"ACTOR", "STATE", "MAILBOX", "HANDLED", "BUSY", "RESTARTS", list.column}}
		for _, a := range hot[:min(len(hot), hotRows)] {
			if list.heat(a) > 0 {
				table = append(table, []string{
					a.Node + ":" + a.Path, a.State, strconv.FormatInt(a.Mailbox, 10), strconv.FormatInt(a.Handled, 10),
					short(a.Busy), strconv.FormatInt(a.Restarts, 10), list.shown(a),
				})
			}
		}
		if i > 0 {
			fmt.Fprintln(w)
		}
		if len(table) == 1 {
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

// describeActor prints all there is to know of one.
func describeActor(w io.Writer, a *messages.Actor, now time.Time) error {
	line := func(name, format string, values ...any) {
		fmt.Fprintf(w, "%-14s %s\n", name+":", fmt.Sprintf(format, values...))
	}
	ago := func(t *timestamppb.Timestamp) string { return duration.HumanDuration(now.Sub(t.AsTime())) }
	line("Actor", "%s", a.Path)
	line("Node", "%s", a.Node)
	line("Why", "%s", a.Why)
	line("State", "%s", a.State)
	if a.Handling != "" {
		line("Busy with", "%s for %s", a.Handling, short(a.HandlingFor))
	}
	line("Mailbox", "%d", a.Mailbox)
	if a.Mailbox > 0 {
		line("Oldest", "waits for %s", short(a.Oldest))
	}
	line("Handled", "%d in %s", a.Handled, short(a.Busy))
	line("Slowest", "%s", slowest(a))
	line("Restarts", "%d", a.Restarts)
	label := "Waits for:"
	for _, p := range a.Pending {
		what := fmt.Sprintf("%s for %s", p.What, ago(p.Since))
		if p.Due != nil {
			what = fmt.Sprintf("%s in %s", p.What, duration.HumanDuration(p.Due.AsTime().Sub(now)))
		}
		fmt.Fprintf(w, "%-14s %s\n", label, what)
		label = ""
	}
	if a.LastFailure == "" {
		line("Last failure", "<none>")
		return nil
	}
	line("Last failure", "%s ago, at a message %s", ago(a.LastFailureTime), a.LastMessage)
	_, err := fmt.Fprintf(w, "  %s\n%s\n", strings.ReplaceAll(a.LastFailure, "\n", "\n  "), indent(a.LastStack))
	return err
}

func indent(text string) string {
	if text == "" {
		return ""
	}
	return "    " + strings.ReplaceAll(strings.TrimRight(text, "\n"), "\n", "\n    ")
}

// watchActors prints all actors, and then each that is new, changed or gone.
// The table's columns stay as wide as the first one made them.
func watchActors(ctx context.Context, list func(context.Context) ([]*messages.Actor, error), w io.Writer, asked actorsAsked) error {
	type id struct{ node, path string }
	known := map[id]*messages.Actor{}
	for first := true; ; first = false {
		actors, err := list(ctx)
		if err != nil {
			return err
		}
		var changed []*messages.Actor
		seen := map[id]bool{}
		for _, a := range actors {
			at := id{a.Node, a.Path}
			seen[at] = true
			if old, ok := known[at]; !ok || differ(old, a) {
				changed = append(changed, a)
			}
			known[at] = a
		}
		for at, a := range known {
			if !seen[at] {
				a.State = "Gone"
				changed = append(changed, a)
				delete(known, at)
			}
		}
		slices.SortFunc(changed, func(a, b *messages.Actor) int {
			return cmp.Or(strings.Compare(a.Node, b.Node), strings.Compare(a.Path, b.Path))
		})
		switch {
		case first:
			err = printActors(w, asked, changed)
		case asked.format != "" && asked.format != output.Wide && len(changed) > 0:
			err = printActors(w, asked, changed)
		default:
			for _, a := range changed {
				if _, err = fmt.Fprintf(w, "%s  %s  mailbox %d, %d restarts, last failure %s\n", pathOf(asked, a), a.State, a.Mailbox, a.Restarts, failure(asked.format, a)); err != nil {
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

// differ tells whether two looks at an actor are worth telling: how much it has
// handled changes all the time.
func differ(a, b *messages.Actor) bool {
	return a.State != b.State || a.Mailbox != b.Mailbox || a.Restarts != b.Restarts ||
		a.LastFailure != b.LastFailure || !a.LastFailureTime.AsTime().Equal(b.LastFailureTime.AsTime())
}
