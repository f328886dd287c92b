//go:build linux

package agentdirs

import (
	"strings"

	"github.com/troupe-sh/troupe/internal/advice"
)

// DataCheck is the result of "trouped --check-data", which "troupe doctor" shows.
type DataCheck struct {
	Refused bool   `json:"refused"`          // the agent will refuse to start
	Found   string `json:"found"`            // the problem, or what was verified
	Remedy  string `json:"remedy,omitempty"` // empty if there is no problem
}

// Command returns the shell-quoted troupe command with args that acts on these directories.
func (d Dirs) Command(args ...string) string {
	words := append([]string{"troupe"}, args...)
	if d != (Dirs{Data: DataDir, Run: RunDir}) {
		words = append(words, "--data-dir", d.Data, "--run-dir", d.Run)
	}
	for i, word := range words {
		words[i] = advice.Quote(word)
	}
	return strings.Join(words, " ")
}
