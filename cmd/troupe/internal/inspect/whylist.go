package inspect

import (
	"fmt"
	"io"
	"strings"

	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/term"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxOverviewText = 200 // bytes of an explanation in the list of all namespaces
	minWhyWidth     = 40  // of the last column, for wrapping within it
)

// printList prints a line for each object of a list. An empty namespace stands for all.
func printList(streams genericiooptions.IOStreams, format, namespace string, list *messages.ReasonList) error {
	in := " in namespace " + namespace
	allNamespaces := namespace == ""
	if allNamespaces {
		in = ""
	}
	if list.UnobservedNodes > 0 {
		fmt.Fprintf(streams.ErrOut, "Warning: %d of the nodes sent no measurements, so problems there may be missing.\n", list.UnobservedNodes)
	}
	if list.Unchecked > 0 {
		fmt.Fprintf(streams.ErrOut, "Warning: %d Services and workloads were not checked: run \"troupe why TYPE NAME\" to check one.\n", list.Unchecked)
	}
	if len(list.Gaps) > 0 {
		fmt.Fprintf(streams.ErrOut, "Warning: the result is incomplete: %s.\n", rootcause.Incomplete(list.Gaps))
	}
	if list.More > 0 {
		defer fmt.Fprintf(streams.ErrOut, "%d more objects appear to be waiting.\n", list.More) // below the rows
	}
	if format != "" {
		return output.Messages(streams.Out, format, list.Reasons)
	}
	if len(list.Reasons) == 0 && list.More == 0 {
		fmt.Fprintf(streams.ErrOut, "Nothing is waiting%s.\n", in)
		return nil
	}
	head := []string{"OBJECT", "FOR", "WHY"}
	if allNamespaces {
		head = append([]string{"NAMESPACE"}, head...)
	}
	rows := [][]string{head}
	reasons, journals := foldFullJournals(list.Reasons)
	for _, r := range reasons {
		age := "<unknown>"
		if r.Since != nil {
			age = ago(r.Since)
		}
		kind, _, _ := strings.Cut(r.Resource, ".")
		if k := api.KindFor(r.Resource); k != nil {
			kind = strings.ToLower(k.Kind)
		}
		text := rootcause.Text(r)
		if allNamespaces {
			text = safetext.Truncate(text, maxOverviewText)
		}
		row := []string{strings.TrimPrefix(kind+"/"+r.Name, "/"), age, severityLabel(r) + text + mutedLabel(r) + alsoAffected(r) + journals[r]}
		if allNamespaces {
			row = append([]string{r.Namespace}, row...)
		}
		rows = append(rows, row)
	}
	return printRows(streams.Out, rows)
}

// alsoAffected names the objects that have no row, because they have the same root cause as r.
func alsoAffected(r *messages.Reason) string {
	var names []string
	for _, note := range r.Notes {
		if note.Resource != "" && isProblem(note) {
			names = append(names, note.Subject)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return " (also affects " + safetext.Truncate(strings.Join(names, ", "), maxOverviewText) + ")"
}

// severityLabel starts the column WHY. A column of its own would shift the others for scripts.
func severityLabel(r *messages.Reason) string {
	if r.Severity == messages.Severity_SEVERITY_UNSPECIFIED { // from an older agent
		return ""
	}
	return strings.TrimPrefix(r.Severity.String(), "SEVERITY_") + ": "
}

// printRows prints a table whose last column is WHY. Only on a terminal can a row take several lines.
func printRows(w io.Writer, rows [][]string) error {
	size := term.TTY{Out: safetext.Unwrap(w)}.GetSize()
	if size == nil || size.Width < minWhyWidth {
		return output.Table(w, rows)
	}
	var table strings.Builder
	if err := output.Table(&table, rows); err != nil {
		return err
	}
	_, err := io.WriteString(w, wrapRows(table.String(), int(size.Width)))
	return err
}

// wrapRows wraps the column WHY of a table at width. If that column is narrow, its text continues below the others.
func wrapRows(table string, width int) string {
	start := strings.Index(table, "WHY")
	indent := strings.Repeat(" ", start)
	if width-start < minWhyWidth {
		indent = "    "
	}
	var b strings.Builder
	for line := range strings.Lines(table) {
		row := []rune(line)
		writeWrappedAt(&b, width, string(row[:start]), indent, string(row[start:]))
	}
	return b.String()
}
