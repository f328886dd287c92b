package inspect

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	utilcomp "k8s.io/kubectl/pkg/util/completion"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/timeline"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// A trace is a tree of spans that the agents record. In a messages.Span, Who is an actor's path or
// "api", What is the operation, Why is the caller of a request, and Objects are the keys that it wrote.

// traceOptions are the flags of "trace".
type traceOptions struct {
	format, id string
	list, all  bool
}

// NewTrace returns "troupe trace".
func NewTrace(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var opts traceOptions
	cmd := &cobra.Command{
		Use:   "trace (TYPE NAME | TYPE/NAME | --id TRACE)",
		Short: "Trace a change through actors and nodes",
		Long: templates.LongDesc(`
			Show a timeline of an object's last change as it passed through actors and nodes. Each step
			shows its duration and the time that its message waited in a mailbox.

			Each agent keeps its last 20,000 steps. Under heavy load, only a sample of changes is traced.`),
		Example: templates.Examples(`
			# Follow a change from "apply" to the running containers
			troupe trace deployment/web

			# List the recorded traces of a pod
			troupe trace pod/web-1 --list

			# Show a trace by its ID, from --list or from a client's traceparent header
			troupe trace --id 4bf92f3577b34da6a3ce929d0e0e4736`),
		ValidArgsFunction: utilcomp.ResourceTypeAndNameCompletionFunc(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			opts.warnOfIgnoredFlags(cmd, streams.ErrOut)
			t := tracer{client: c, streams: streams, opts: opts}
			if t.restricted, err = a.Restricted(cmd.Context()); err != nil {
				return err
			}
			if opts.id != "" {
				if len(args) > 0 {
					return cmdutil.UsageErrorf(cmd, "--id cannot be used with an object")
				}
				id, err := hex.DecodeString(opts.id)
				if err != nil || len(id) != 16 {
					return fmt.Errorf("--id %s: expected 32 hexadecimal digits, as shown by \"troupe trace OBJECT --list\"", opts.id)
				}
				return t.show(cmd.Context(), id)
			}
			namespace, _, err := f.ToRawKubeConfigLoader().Namespace()
			if err != nil {
				return err
			}
			if len(args) == 0 {
				return cmdutil.UsageErrorf(cmd, "specify an object, for example \"troupe trace deployment/web\"")
			}
			key, err := keyOf(f, namespace, args)
			if err != nil {
				return err
			}
			return t.showLatest(cmd.Context(), key)
		},
	}
	cmd.Flags().StringVarP(&opts.format, "output", "o", "", "Output format: json or yaml")
	cmd.Flags().StringVar(&opts.id, "id", "", "Show the trace with this ID")
	cmd.Flags().BoolVar(&opts.list, "list", false, "List the recorded traces of the object")
	cmd.Flags().BoolVar(&opts.all, "all", false, "Show all steps, including short ones")
	completeFormats(cmd, output.JSON, output.YAML)
	return cmd
}

func (o traceOptions) warnOfIgnoredFlags(cmd *cobra.Command, w io.Writer) {
	switch {
	case o.id != "" && o.list:
		warnIgnored(w, "--list", "with --id")
	case o.list && o.all:
		warnIgnored(w, "--all", "with --list")
	}
	if o.id != "" && namespaceFlag(cmd) != "" {
		warnIgnored(w, "--namespace", "with --id")
	}
}

// keyOf returns an object's key in spans, RESOURCE[/NAMESPACE]/NAME. The object need not exist.
func keyOf(f cmdutil.Factory, namespace string, args []string) (string, error) {
	kind, name, ok := strings.Cut(args[0], "/")
	switch {
	case ok && len(args) == 1:
	case !ok && len(args) == 2:
		name = args[1]
	default:
		return "", fmt.Errorf("%s: specify one object, as TYPE/NAME or TYPE NAME", strings.Join(args, " "))
	}
	mapping, err := mappingOf(f, kind)
	if err != nil {
		return "", err
	}
	key := mapping.Resource.GroupResource().String()
	if mapping.Scope.Name() == meta.RESTScopeNameNamespace {
		key += "/" + namespace
	}
	return key + "/" + name, nil
}

// tracer collects spans from all agents and prints them.
type tracer struct {
	client  *sdk.Client
	streams genericiooptions.IOStreams
	opts    traceOptions

	restricted bool // the user cannot query the agents
}

func (t tracer) spans(ctx context.Context, q *messages.ListSpans) ([]*messages.Span, error) {
	if t.restricted {
		return t.client.FindSpans(ctx, q)
	}
	return fromAllNodes(ctx, t.client, t.streams.ErrOut, "its traces", func(ctx context.Context, c *sdk.Client, _ string) ([]*messages.Span, error) {
		return c.Spans(ctx, q)
	})
}

// showLatest prints the trace of an object's last change or, with --list, lists its traces.
func (t tracer) showLatest(ctx context.Context, key string) error {
	writes, err := t.spans(ctx, &messages.ListSpans{Object: key})
	if err != nil {
		return err
	}
	if len(writes) == 0 {
		return fmt.Errorf("no trace found for %s: its last change is too old, or was not sampled", key)
	}
	slices.SortFunc(writes, func(a, b *messages.Span) int { return b.Begin.AsTime().Compare(a.Begin.AsTime()) })
	if t.opts.list {
		if t.opts.format != "" {
			return output.Messages(t.streams.Out, t.opts.format, writes)
		}
		table := [][]string{{"TRACE", "AGE", "TOOK", "WHAT"}}
		for _, s := range writes {
			table = append(table, []string{
				hex.EncodeToString(s.Trace), duration.HumanDuration(time.Since(s.Begin.AsTime())), formatDuration(s.End.AsTime().Sub(s.Begin.AsTime())), s.What,
			})
		}
		return output.Table(t.streams.Out, table)
	}
	warnings := t.streams.ErrOut
	t.streams.ErrOut = io.Discard // the first query has named the nodes that do not respond
	spans, omitted, err := timeline.LastChange(ctx, writes, t.trace)
	if err != nil {
		return err
	}
	if omitted > 0 {
		fmt.Fprintf(warnings, "%d later traces are not shown: --list lists them.\n", omitted)
	}
	return t.print(relatedSpans(spans, key), "of "+key)
}

func (t tracer) trace(ctx context.Context, id []byte) ([]*messages.Span, error) {
	return t.spans(ctx, &messages.ListSpans{Trace: id})
}

// show prints one trace.
func (t tracer) show(ctx context.Context, id []byte) error {
	spans, err := t.trace(ctx, id)
	if err != nil {
		return err
	}
	return t.print(spans, hex.EncodeToString(id))
}

func (t tracer) print(spans []*messages.Span, name string) error {
	if len(spans) == 0 {
		return fmt.Errorf("trace %s not found", name)
	}
	if t.opts.format != "" {
		return output.Messages(t.streams.Out, t.opts.format, spans)
	}
	return printTrace(t.streams.Out, spans, t.opts.all, time.Now())
}

// printTrace prints spans as a tree, with siblings in chronological order.
func printTrace(w io.Writer, spans []*messages.Span, all bool, now time.Time) error {
	first, last := spans[0].Begin.AsTime(), spans[0].End.AsTime()
	for _, s := range spans {
		if begin := s.Begin.AsTime(); begin.Before(first) {
			first = begin
		}
		if end := s.End.AsTime(); end.After(last) {
			last = end
		}
	}
	traceDuration := last.Sub(first)
	byID := spansByID(spans)
	shown := func(s *messages.Span) bool { return all || isSignificant(s, byID[string(s.Parent)], traceDuration) }
	children := spansByParent(spans, shown)
	fmt.Fprintf(w, "Trace %x, %s ago, %s in all\n\n", spans[0].Trace, duration.HumanDuration(now.Sub(first)), formatDuration(traceDuration))
	table := [][]string{{"AT", "TOOK", "WAITED", "NODE", "STEP"}}
	var draw func(parent string, depth int)
	draw = func(parent string, depth int) {
		for _, s := range children[parent] {
			table = append(table, []string{
				formatDuration(s.Begin.AsTime().Sub(first)), formatDuration(spanDuration(s)), formatMailboxWait(s), s.Node, strings.Repeat("  ", depth) + describeSpan(s, all),
			})
			draw(string(s.Span), depth+1)
		}
	}
	draw("", 0) // root spans have an empty parent ID
	if err := output.Table(w, table); err != nil {
		return err
	}
	if hidden := len(spans) - len(table) + 1; hidden > 0 { // the table includes its header
		fmt.Fprintf(w, "\n%d short steps are not shown: --all shows them.\n", hidden)
	}
	return nil
}

// spansByParent groups the shown spans by their nearest shown ancestor, in chronological order.
func spansByParent(spans []*messages.Span, shown func(*messages.Span) bool) map[string][]*messages.Span {
	byID := spansByID(spans)
	children := map[string][]*messages.Span{}
	for _, s := range spans {
		if !shown(s) {
			continue
		}
		ancestor := byID[string(s.Parent)]
		for ancestor != nil && !shown(ancestor) {
			ancestor = byID[string(ancestor.Parent)]
		}
		parentID := string(ancestor.GetSpan()) // empty if no ancestor is shown
		children[parentID] = append(children[parentID], s)
	}
	for _, siblings := range children {
		slices.SortStableFunc(siblings, func(a, b *messages.Span) int { return a.Begin.AsTime().Compare(b.Begin.AsTime()) })
	}
	return children
}

func spansByID(spans []*messages.Span) map[string]*messages.Span {
	byID := make(map[string]*messages.Span, len(spans))
	for _, s := range spans {
		byID[string(s.Span)] = s
	}
	return byID
}

// relatedSpans returns the spans that wrote an object, the spans of its actors with their descendants,
// and the ancestors of all these.
func relatedSpans(spans []*messages.Span, key string) []*messages.Span {
	resource, name, _ := strings.Cut(key, "/")
	kind, _, _ := strings.Cut(resource, ".") // without its group
	// The path of an object's actor contains /RESOURCE/NAMESPACE.NAME.
	actorPath := "/" + kind + "/" + strings.ReplaceAll(name, "/", ".")
	byID := spansByID(spans)
	shortKey := safetext.Key(key)
	isKey := func(object string) bool { return safetext.Key(object) == shortKey }
	keep := map[*messages.Span]bool{}
	for _, s := range spans {
		underActor := false
		for ancestor := s; ancestor != nil && !underActor; ancestor = byID[string(ancestor.Parent)] {
			underActor = strings.HasSuffix(ancestor.Who, actorPath) || strings.Contains(ancestor.Who, actorPath+".") || strings.Contains(ancestor.Who, actorPath+"/")
		}
		if !underActor && !slices.ContainsFunc(s.Objects, isKey) {
			continue
		}
		for ancestor := s; ancestor != nil && !keep[ancestor]; ancestor = byID[string(ancestor.Parent)] {
			keep[ancestor] = true
		}
	}
	return slices.DeleteFunc(spans, func(s *messages.Span) bool { return !keep[s] })
}

func spanDuration(s *messages.Span) time.Duration { return s.End.AsTime().Sub(s.Begin.AsTime()) }

// isSignificant reports whether a span is shown without --all: it is an API request, failed, took a
// noticeable part of the trace, began a trace, or wrote more than statuses and Events.
func isSignificant(s, parent *messages.Span, traceDuration time.Duration) bool {
	const slowDivisor = 100 // a slow span takes more than 1% of the trace
	slow := spanDuration(s) > traceDuration/slowDivisor && spanDuration(s) > time.Millisecond
	if s.Who == "api" || s.Error != "" || slow {
		return true
	}
	return (parent == nil || !timeline.IsStatusUpdate(s)) && slices.ContainsFunc(s.Objects, isNonEvent)
}

func isNonEvent(object string) bool { return !strings.HasPrefix(object, "events/") }

func formatMailboxWait(s *messages.Span) string {
	if s.Waited.AsDuration() == 0 {
		return ""
	}
	return formatDuration(s.Waited.AsDuration())
}

func describeSpan(s *messages.Span, all bool) string {
	text := s.Who + "  " + s.What
	if s.Why != "" {
		text += " by " + s.Why
	}
	objects := s.Objects
	if !all && slices.ContainsFunc(objects, isNonEvent) {
		objects = slices.DeleteFunc(slices.Clone(objects), func(o string) bool { return !isNonEvent(o) })
	}
	const maxShown = 3
	if n := len(objects); n > maxShown && !all {
		text += fmt.Sprintf(" %s and %d more", strings.Join(objects[:maxShown], ", "), n-maxShown)
	} else if n > 0 {
		text += " " + strings.Join(objects, ", ")
	}
	if s.Error != "" {
		text += ": " + strings.Join(strings.Fields(s.Error), " ")
	}
	return text
}
