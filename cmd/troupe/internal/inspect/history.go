package inspect

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/kubectl"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/messages"
)

type historyOptions struct {
	since, until              string
	limit                     uint32
	allNamespaces, omitStatus bool
	output                    string
}

// NewHistory returns "troupe history".
func NewHistory(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var o historyOptions
	cmd := &cobra.Command{
		Use:   "history (TYPE/NAME | TYPE NAME | TYPE)",
		Short: "Show the change history of an object",
		Long: templates.LongDesc(`
			Show what changed in an object, when, and who changed it. The author is a user with their
			client program, or an actor, and the node that received the request. Deleted objects also
			have a history. Without a name, the command shows all objects of the type in the namespace.

			By default, servers keep the history for one week, up to one gigabyte: see --history-age and
			--history-size of "troupe up". For Secrets, the history shows that a value changed, but
			never the value.`),
		Example: templates.Examples(`
			# Show who changed a Deployment, and what they changed
			troupe history deployment/web

			# Find who scaled a Deployment last night
			troupe history deployments --spec --since "yesterday 20:00" --until 6:00

			# Print the object before and after each change
			troupe history configmap/settings -o yaml`),
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) < 1 || len(args) > 2 {
				return errors.New("specify one object or one resource type, for example \"troupe history deployment/web\"")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := o.request(f, args, time.Now())
			if err != nil {
				return err
			}
			if o.allNamespaces && namespaceFlag(cmd) != "" {
				warnIgnored(streams.ErrOut, "--namespace", "with --all-namespaces")
			}
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			if !o.omitStatus {
				history, err := c.Changes(cmd.Context(), request)
				if err != nil {
					return err
				}
				return o.print(streams.Out, streams.ErrOut, request.Key, history)
			}
			// For --spec, the client filters out status changes itself, and reads a limited number of pages. If it
			// gives up before it has enough changes, stopped is the time of the oldest change that it read.
			history, stopped, err := specChanges(cmd.Context(), c.Changes, request)
			switch {
			case err != nil:
				return err
			case stopped != nil:
				fmt.Fprintf(streams.ErrOut, "Warning: the search stopped at %s; use --until %s to search older changes.\n",
					formatLocalTime(stopped), stopped.AsTime().Format(time.RFC3339Nano))
				if len(history.Changes) == 0 && o.output != output.JSON && o.output != output.YAML {
					return nil // do not print "No changes found": older ones may exist
				}
			}
			return o.print(streams.Out, streams.ErrOut, request.Key, history)
		},
	}
	kubectl.WithResourceCompletion(f, cmd)
	flags := cmd.Flags()
	flags.StringVar(&o.since, "since", "", "Show only changes after this time: 2h (ago), 22:00, \"yesterday 22:00\" or \"2026-01-31 22:00\"")
	flags.StringVar(&o.until, "until", "", "Show only changes before this time: 2h (ago), 22:00, \"yesterday 22:00\" or \"2026-01-31 22:00\"")
	flags.Uint32Var(&o.limit, "limit", 100, "Maximum number of changes to show; the most recent ones are selected")
	flags.BoolVar(&o.omitStatus, "spec", false, "Omit changes to the status of objects")
	flags.BoolVarP(&o.allNamespaces, "all-namespaces", "A", false, "Show changes in all namespaces")
	flags.StringVarP(&o.output, "output", "o", "", "Output format: wide (all fields, not truncated), json or yaml (with the objects before and after each change)")
	completeFormats(cmd, output.Wide, output.JSON, output.YAML)
	return cmd
}

// request builds the API request from the flags and arguments.
func (o historyOptions) request(f cmdutil.Factory, args []string, now time.Time) (*messages.ListChanges, error) {
	if !slices.Contains([]string{"", output.Wide, output.JSON, output.YAML}, o.output) {
		return nil, fmt.Errorf("-o %s: use wide, json or yaml", o.output)
	}
	kind, name, hasSlash := strings.Cut(args[0], "/")
	switch {
	case len(args) == 2 && hasSlash:
		return nil, fmt.Errorf("%s %s: use either TYPE/NAME or TYPE NAME", args[0], args[1])
	case len(args) == 2:
		name = args[1]
	case hasSlash && name == "":
		return nil, fmt.Errorf("%s: the name after the slash is missing", args[0])
	}
	mapping, err := mappingOf(f, kind)
	if err != nil {
		return nil, err
	}
	query := &messages.ListChanges{
		Key:   &messages.ObjectKey{Resource: mapping.Resource.GroupResource().String(), Name: name},
		Limit: o.limit,
		Whole: o.output == output.JSON || o.output == output.YAML, // include the objects before and after each change
	}
	switch {
	case o.allNamespaces && name != "":
		return nil, errors.New("-A cannot be used with an object name: omit the name, or specify the namespace with -n")
	case mapping.Scope.Name() == meta.RESTScopeNameNamespace && !o.allNamespaces:
		if query.Key.Namespace, _, err = f.ToRawKubeConfigLoader().Namespace(); err != nil {
			return nil, err
		}
	}
	if query.Since, err = parseTimeFlag("since", o.since, now); err != nil {
		return nil, err
	}
	if query.Until, err = parseTimeFlag("until", o.until, now); err != nil {
		return nil, err
	}
	if query.Since != nil && query.Until != nil && query.Until.AsTime().Before(query.Since.AsTime()) {
		return nil, fmt.Errorf("--until %s is before --since %s", o.until, o.since)
	}
	return query, nil
}

// parseTimeFlag parses the value of --since or --until. It returns nil if text is empty.
func parseTimeFlag(flag, text string, now time.Time) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	at, err := kubectl.ParsePastTime(text, now)
	if err != nil {
		return nil, fmt.Errorf("--%s: %w", flag, err)
	}
	return timestamppb.New(at), nil
}

// mappingOf finds a type by any of its names.
func mappingOf(f cmdutil.Factory, kind string) (*meta.RESTMapping, error) {
	mapper, err := f.ToRESTMapper()
	if err != nil {
		return nil, err
	}
	full, group := schema.ParseResourceArg(strings.ToLower(kind))
	gvk, err := mapper.KindFor(group.WithVersion(""))
	if err != nil && full != nil { // what follows the first dot may be a version
		gvk, err = mapper.KindFor(*full)
	}
	if err != nil {
		return nil, fmt.Errorf("the server doesn't have a resource type %q; \"troupe api-resources\" lists them", kind)
	}
	return mapper.RESTMapping(gvk.GroupKind(), gvk.Version)
}

// print writes the changes as JSON, YAML or a table. The table has the oldest change first.
func (o historyOptions) print(w, errOut io.Writer, key *messages.ObjectKey, history *messages.ChangeList) error {
	if o.output == output.JSON || o.output == output.YAML {
		return output.Value(w, o.output, historyDocument(history))
	}
	for _, g := range slices.Backward(history.Gaps) {
		fmt.Fprintf(errOut, "Warning: the history is incomplete between %s and %s: %s\n", formatLocalTime(g.Since), formatLocalTime(g.Until), g.Reason)
	}
	if len(history.Changes) == 0 {
		what := key.Resource
		if key.Name != "" {
			what += " " + key.Name
		}
		if key.Namespace != "" {
			what += " in namespace " + key.Namespace
		}
		fmt.Fprintf(errOut, "No changes found for %s; the history begins at %s.\n", what, formatLocalTime(history.Begins))
		return nil
	}
	rows := [][]string{{"TIME", "WHO", "WHAT", "CHANGE"}}
	if key.Name != "" {
		rows[0] = []string{"TIME", "WHO", "CHANGE"}
	}
	for _, c := range slices.Backward(history.Changes) {
		for i, change := range o.describeChange(c) {
			object := c.Key.Name
			if key.Namespace == "" && c.Key.Namespace != "" {
				object = c.Key.Namespace + "/" + object
			}
			row := []string{formatLocalTime(c.Time), formatAuthor(c.Author), object, change}
			if i > 0 { // a further field of the same change
				row = []string{"", "", "", change}
			}
			if key.Name != "" {
				row = slices.Delete(row, 2, 3) // a single object needs no WHAT column
			}
			rows = append(rows, row)
		}
	}
	if err := output.Table(w, rows); err != nil {
		return err
	}
	if history.Before != 0 { // there is another page
		oldest := history.Changes[len(history.Changes)-1]
		fmt.Fprintf(errOut, "There are older changes: raise --limit, or use --until %q to see them.\n", formatLocalTime(oldest.Time))
	}
	return nil
}

func formatLocalTime(t *timestamppb.Timestamp) string {
	return t.AsTime().Local().Format(time.DateTime)
}

func formatAuthor(a *messages.Author) string {
	if a == nil {
		return "(not known)"
	}
	text := cmp.Or(a.User, a.Actor, "(not known)")
	if a.Client != "" {
		text += " (" + a.Client + ")"
	}
	if a.Node != "" {
		text += " on " + a.Node
	}
	return text
}

const (
	maxChangeLines = 8
	maxValueLength = 60 // characters
)

// describeChange describes a change, with one line per field.
func (o historyOptions) describeChange(c *messages.PastChange) (all []string) {
	switch c.Verb {
	case messages.PastVerb_PAST_VERB_CREATED:
		return []string{"created"}
	case messages.PastVerb_PAST_VERB_DELETED:
		return []string{"deleted"}
	}
	fields := c.Fields
	if o.output != output.Wide {
		fields = slices.DeleteFunc(slices.Clone(fields), isStatusTimestamp)
		if len(fields) == 0 {
			fields = c.Fields
		}
	}
	for i, f := range fields {
		if o.output != output.Wide && i == maxChangeLines-1 && len(fields) > maxChangeLines {
			return append(all, fmt.Sprintf("and %d more fields (-o wide)", len(fields)-i))
		}
		all = append(all, o.describeField(f))
	}
	return all
}

func isStatusTimestamp(f *messages.FieldChange) bool {
	return strings.HasPrefix(f.Path, "status.") && strings.HasSuffix(f.Path, "Time")
}

func (o historyOptions) describeField(f *messages.FieldChange) string {
	switch {
	case f.Secret && f.Old != nil && f.New != nil:
		return f.Path + ": another value"
	case f.Secret && f.Old == nil:
		return f.Path + ": added"
	case f.Secret:
		return f.Path + ": removed"
	case f.Old == nil:
		return f.Path + ": " + o.formatValue(f.GetNew())
	case f.New == nil:
		return f.Path + ": " + o.formatValue(f.GetOld()) + " → (none)"
	}
	return f.Path + ": " + o.formatValue(f.GetOld()) + " → " + o.formatValue(f.GetNew())
}

// formatValue formats a JSON value on one line. Strings without control characters lose their quotes.
func (o historyOptions) formatValue(text string) string {
	var plain string
	isControl := func(r rune) bool { return r < ' ' || r == 0x7f }
	isString := json.Unmarshal([]byte(text), &plain) == nil
	if isString && plain != "" && !strings.ContainsFunc(plain, isControl) {
		text = plain
	}
	if o.output != output.Wide {
		return shorten.Runes(text, maxValueLength)
	}
	return text
}

// historyDocument returns the value for JSON and YAML output, with the newest change first.
func historyDocument(history *messages.ChangeList) any {
	type field struct {
		Path   string          `json:"path"`
		Old    json.RawMessage `json:"old,omitempty"`
		New    json.RawMessage `json:"new,omitempty"`
		Secret bool            `json:"secret,omitempty"`
	}
	type author struct {
		User   string `json:"user,omitempty"`
		Client string `json:"client,omitempty"`
		Actor  string `json:"actor,omitempty"`
		Node   string `json:"node,omitempty"`
	}
	type change struct {
		Time            time.Time       `json:"time"`
		Resource        string          `json:"resource"`
		Namespace       string          `json:"namespace,omitempty"`
		Name            string          `json:"name"`
		UID             string          `json:"uid"`
		ResourceVersion string          `json:"resourceVersion"`
		Verb            string          `json:"verb"`
		Author          *author         `json:"author,omitempty"`
		Fields          []field         `json:"fields,omitempty"`
		Old             json.RawMessage `json:"old,omitempty"`
		New             json.RawMessage `json:"new,omitempty"`
	}
	type gap struct {
		Since  time.Time `json:"since"`
		Until  time.Time `json:"until"`
		Reason string    `json:"reason"`
	}
	out := struct {
		Begins time.Time `json:"begins"`
		Gaps   []gap     `json:"gaps,omitempty"`
		Items  []change  `json:"items"`
	}{Begins: history.Begins.AsTime(), Items: []change{}}
	for _, g := range history.Gaps {
		out.Gaps = append(out.Gaps, gap{g.Since.AsTime(), g.Until.AsTime(), g.Reason})
	}
	for _, c := range history.Changes {
		item := change{
			Time: c.Time.AsTime(), Resource: c.Key.Resource, Namespace: c.Key.Namespace, Name: c.Key.Name, UID: c.Uid,
			ResourceVersion: fmt.Sprint(c.Version), Verb: strings.ToLower(strings.TrimPrefix(c.Verb.String(), "PAST_VERB_")),
			Old: c.Old, New: c.New,
		}
		if a := c.Author; a != nil {
			item.Author = &author{a.User, a.Client, a.Actor, a.Node}
		}
		for _, f := range c.Fields {
			item.Fields = append(item.Fields, field{f.Path, rawJSON(f.Old), rawJSON(f.New), f.Secret})
		}
		out.Items = append(out.Items, item)
	}
	return out
}

// rawJSON returns text as JSON. A truncated value, which is not valid JSON, becomes a string.
func rawJSON(text *string) json.RawMessage {
	switch {
	case text == nil:
		return nil
	case json.Valid([]byte(*text)):
		return json.RawMessage(*text)
	}
	b, err := json.Marshal(*text)
	if err != nil {
		return nil // unreachable: every string can be encoded
	}
	return b
}
