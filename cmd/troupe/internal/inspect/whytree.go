package inspect

import (
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

const columns = 80 // maximum line width

// treeStyle prints a reason with its causes as an indented tree.
type treeStyle struct {
	stackTraces bool // are not folded to their errors
}

// FormatReason returns a reason as "troupe why" prints it.
func FormatReason(r *messages.Reason) string { return treeStyle{}.format(r) }

func printReasons(w io.Writer, format string, reasons []*messages.Reason, style treeStyle) error {
	if format != "" {
		return output.Messages(w, format, reasons)
	}
	for _, r := range reasons {
		if _, err := io.WriteString(w, style.format(r)); err != nil {
			return err
		}
	}
	return nil
}

// format returns r with its causes and the next step. A problem starts with its root cause, which is not wrapped, so
// that "head -1" gets all of it.
func (s treeStyle) format(r *messages.Reason) string {
	var b strings.Builder
	switch headline := rootcause.Headline(r); {
	case !isProblem(r):
		s.writeReason(&b, r, "", "")
	case headline == r.Subject+" "+r.Text && len(r.Output) == 0: // a line "cause:" would repeat the first entry
		b.WriteString(headline + formatTimes(r) + mutedLabel(r) + "\n")
		s.writeChildren(&b, r, "  ")
	default:
		b.WriteString("cause: " + headline + mutedLabel(r) + "\n")
		s.writeReason(&b, r, "", "")
	}
	if r.NextStep != "" {
		writeWrapped(&b, "  ", "      ", "next step: "+r.NextStep)
	}
	if len(r.Gaps) > 0 {
		writeWrapped(&b, "  ", "      ", "incomplete: "+rootcause.Incomplete(r.Gaps))
	}
	return b.String()
}

func mutedLabel(r *messages.Reason) string {
	if rootcause.IsMuted(r) {
		return " (muted)"
	}
	return ""
}

// writeReason writes one entry with the log lines that it quotes, and then its causes and notes.
func (s treeStyle) writeReason(b *strings.Builder, r *messages.Reason, indent, label string) {
	text, log := s.splitOutput(r)
	writeWrapped(b, indent, indent+"    ", label+r.Subject+" "+text+formatTimes(r))
	for _, line := range log {
		b.WriteString(indent + "    | " + line + "\n")
	}
	s.writeChildren(b, r, indent+"  ")
}

func (s treeStyle) writeChildren(b *strings.Builder, r *messages.Reason, indent string) {
	for _, c := range r.Causes {
		s.writeReason(b, c, indent, "")
	}
	for _, note := range r.Notes {
		s.writeReason(b, note, indent, "note: ")
	}
}

// splitOutput returns the text of r and the log lines to print below it.
func (s treeStyle) splitOutput(r *messages.Reason) (text string, log []string) {
	if s.stackTraces {
		return rootcause.SplitOutput(r)
	}
	text, log, folded := rootcause.FoldOutput(r)
	if folded > 0 {
		log = append(log, fmt.Sprintf(`(%d of %d lines folded: see "troupe why --stack-traces")`, folded, len(r.Output)))
	}
	return text, log
}

// writeWrapped writes text in lines of at most columns characters. The first line starts with first, and the others with rest.
func writeWrapped(b *strings.Builder, first, rest, text string) {
	writeWrappedAt(b, columns, first, rest, text)
}

func writeWrappedAt(b *strings.Builder, width int, first, rest, text string) {
	line := first
	for i, word := range strings.Fields(text) {
		switch {
		case i == 0:
		case len([]rune(line))+1+len([]rune(word)) > width:
			b.WriteString(line + "\n")
			line = rest
		default:
			line += " "
		}
		line += word
	}
	b.WriteString(line + "\n")
}

// formatTimes formats the age of a reason and the time until the next retry.
func formatTimes(r *messages.Reason) string {
	var parts []string
	if r.Since != nil {
		parts = append(parts, "since "+ago(r.Since))
	}
	if r.NextTry != nil && time.Until(r.NextTry.AsTime()) > 0 {
		parts = append(parts, "next try in "+duration.HumanDuration(time.Until(r.NextTry.AsTime())))
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

func ago(t *timestamppb.Timestamp) string {
	return duration.HumanDuration(max(time.Since(t.AsTime()), 0))
}
