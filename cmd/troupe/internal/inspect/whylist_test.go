package inspect

import (
	"testing"

	"github.com/troupe-sh/troupe/messages"
)

// The column WHY starts at offset 13. Its text wraps within the column if that leaves minWhyWidth (40) characters, as
// at width 55. Otherwise it continues with a short indent.
func TestRowsAreWrappedForATerminal(t *testing.T) {
	const start = "OBJECT  FOR  WHY\npod/é   5s   ERROR: container app keeps crashing"
	for width, want := range map[int]string{80: " repeatedly\n", 55: "\n             repeatedly\n", 50: "\n    repeatedly\n"} {
		if got := wrapRows(start+" repeatedly\n", width); got != start+want {
			t.Errorf("width %d: got %q, want %q", width, got, start+want)
		}
	}
}

// In "troupe why", objects with the same root cause share a row. Only a note that has a Resource and reports a problem
// counts as such an object.
func TestARowNamesTheAffectedObjects(t *testing.T) {
	r := &messages.Reason{Notes: []*messages.Reason{{Subject: "the app"}, {Resource: "pods", Subject: "pod web", Severity: messages.Severity_SEVERITY_ERROR}}}
	if got, want := alsoAffected(r), " (also affects pod web)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
