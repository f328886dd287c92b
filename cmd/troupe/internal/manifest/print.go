package manifest

import (
	"cmp"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// printReport prints the objects with findings, the notes and a summary.
func printReport(w io.Writer, report *checkreport.Report) error {
	var b strings.Builder
	for _, item := range report.Items {
		if len(item.Errors)+len(item.Warnings) == 0 {
			continue
		}
		title := cmp.Or(item.Source, "Unreadable document")
		if item.Kind != "" {
			title = fmt.Sprintf("%s %s (%s)", item.Kind, path.Join(item.Namespace, cmp.Or(item.Name, "<no name>")), item.Source)
		}
		fmt.Fprintln(&b, safetext.Line(title, safetext.MaxMessage))
		for _, message := range item.Errors {
			fmt.Fprintln(&b, "  rejected:", safetext.Line(message, safetext.MaxMessage))
		}
		for _, message := range item.Warnings {
			fmt.Fprintln(&b, "  warning:", safetext.Line(message, safetext.MaxMessage))
		}
		b.WriteString("\n")
	}
	for _, note := range report.Notes {
		fmt.Fprintln(&b, "Note:", safetext.Line(note, safetext.MaxMessage))
	}
	fmt.Fprintf(&b, "%d accepted, %d with warnings, %d rejected", report.Count(checkreport.Accepted), report.Count(checkreport.Warned), report.Count(checkreport.Rejected))
	if n := report.Count(checkreport.Skipped); n > 0 {
		fmt.Fprintf(&b, ", %d skipped", n)
	}
	_, err := fmt.Fprintln(w, b.String())
	return err
}
