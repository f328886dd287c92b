package reachability

import (
	"fmt"
	"slices"
	"strings"
)

var (
	accessNames = [...]string{NotApplicable: "–", Denied: "no", Allowed: "yes", OwnNode: "own node", Exposed: "open"}
	noteMarks   = []rune("¹²³⁴⁵⁶⁷⁸⁹")
)

// Markdown returns the table with its footnotes.
func Markdown() string {
	var page strings.Builder
	page.WriteString("| target |")
	for sender := range senderCount {
		fmt.Fprintf(&page, " %s |", sender)
	}
	page.WriteString("\n|---|" + strings.Repeat("---|", int(senderCount)))
	var notes []string
	for _, r := range table {
		fmt.Fprintf(&page, "\n| %s |", r.target)
		for _, c := range r.cells {
			text := accessNames[c.access]
			if c.note != "" {
				if !slices.Contains(notes, c.note) {
					notes = append(notes, c.note)
				}
				text += string(noteMarks[slices.Index(notes, c.note)])
			}
			fmt.Fprintf(&page, " %s |", text)
		}
	}
	page.WriteString("\n\n")
	for i, note := range notes {
		fmt.Fprintf(&page, "%c %s\n", noteMarks[i], note)
	}
	return page.String()
}
