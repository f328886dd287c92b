// Package rootcause summarizes a result of "troupe why" in one line, for the CLI and the dashboard.
package rootcause

import (
	"slices"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// Hidden is the code of a cause that the user is not authorized to read.
const Hidden = "Hidden"

// Text describes the root cause of r. It follows the first cause at each level, as long as that
// is at least as severe as its parent and is not hidden.
func Text(r *messages.Reason) string {
	at := r
	for len(at.Causes) > 0 && at.Causes[0].State >= at.State && at.Causes[0].Code != Hidden {
		at = at.Causes[0]
	}
	if at == r {
		return r.Text
	}
	return at.Subject + " " + at.Text
}

// SplitOutput returns the text of r and the log lines to show below it. A single line stays in the text.
func SplitOutput(r *messages.Reason) (text string, output []string) {
	if len(r.Output) < 2 {
		return r.Text, nil
	}
	if i := slices.IndexFunc(r.Parts, phrase.IsLog); i >= 0 {
		return phrase.FromParts(r.Parts[:i]...).String(), r.Output
	}
	return r.Text, r.Output
}
