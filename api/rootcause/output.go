package rootcause

import (
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// SplitOutput returns the text of r and the log lines to show below it. A single line stays in the text.
func SplitOutput(r *messages.Reason) (text string, output []string) {
	if len(r.Output) < 2 {
		return r.Text, nil
	}
	// The text quotes the last log line, which r.Output would repeat.
	return textWithout(r, IsLastOutput), r.Output
}

// IsLastOutput reports whether p is the result of [phrase.LastOutput].
func IsLastOutput(p *messages.TextPart) bool {
	return phrase.IsLog(p) && strings.HasPrefix(p.Text, phrase.OutputPrefix)
}

// FoldOutput is like [SplitOutput], but reduces each stack trace to its error, which the text does not repeat. It also
// returns the number of lines that it omits.
func FoldOutput(r *messages.Reason) (text string, output []string, folded int) {
	text, lines := SplitOutput(r)
	for i, line := range lines {
		if !slices.Contains(r.StackFrames, int32(i)) {
			output = append(output, line)
		}
	}
	folded = len(lines) - len(output)
	outputHasError := len(output) > 0 && slices.ContainsFunc(r.Parts, phrase.IsError)
	if folded > 0 || outputHasError {
		text = textWithout(r, phrase.IsLogLine)
	}
	return text, output, folded
}
