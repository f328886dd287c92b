package manifest

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// printReport prints the objects with findings, the add-ons, the notes and a summary.
func printReport(w io.Writer, report *checkreport.Report) error {
	var b strings.Builder
	addons := map[string][]checkreport.Item{}
	for _, item := range report.Items {
		if item.Addon != "" {
			addons[item.Addon] = append(addons[item.Addon], item)
			continue
		}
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
	for _, name := range slices.Sorted(maps.Keys(addons)) {
		printAddon(&b, name, addons[name])
	}
	if slices.ContainsFunc(report.Items, func(i checkreport.Item) bool { return i.Addon != "" && i.Result == checkreport.Rejected }) {
		b.WriteString("Note: if you install the add-ons separately, pass --skip-unknown\n")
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

// printAddon prints one entry for an add-on's objects, with one line for each finding or skipped kind.
func printAddon(b *strings.Builder, name string, items []checkreport.Item) {
	sources := map[string][]string{} // by line
	for _, item := range items {
		var lines []string
		for _, message := range item.Errors {
			lines = append(lines, "rejected: "+message)
		}
		for _, message := range item.Warnings {
			lines = append(lines, "warning: "+message)
		}
		if len(lines) == 0 {
			lines = []string{"skipped: " + item.Kind}
		}
		for _, line := range lines {
			sources[line] = append(sources[line], item.Source)
		}
	}
	fmt.Fprintln(b, "Add-on", safetext.Line(name, safetext.MaxMessage))
	for _, line := range slices.Sorted(maps.Keys(sources)) {
		where := sources[line][0]
		if n := len(sources[line]); n > 1 {
			where = fmt.Sprintf("%d objects, the first in %s", n, where)
		}
		fmt.Fprintf(b, "  %s\n", safetext.Line(line+" ("+where+")", safetext.MaxMessage))
	}
	b.WriteString("\n")
}
