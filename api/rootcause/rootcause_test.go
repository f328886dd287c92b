package rootcause

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

// A Reason is a tree of causes, as "troupe why" prints it. Text describes its root cause in at most maxText bytes.

func TestTextOmitsTheMiddleOfALongText(t *testing.T) {
	long := &messages.Reason{Subject: "container c", Text: "cannot run " + strings.Repeat("é", 5000) + ": not found"}
	for _, r := range []*messages.Reason{long, {Causes: []*messages.Reason{long}}} {
		got := Text(r)
		if len(got) > maxText || !utf8.ValidString(got) || !strings.Contains(got, "cannot run é") || !strings.Contains(got, "é…é") || !strings.HasSuffix(got, ": not found") {
			t.Errorf("got %q, want valid UTF-8 within the limit that keeps the start and the end", got)
		}
	}
	if fits := strings.Repeat("é", maxText/2); Text(&messages.Reason{Text: fits}) != fits {
		t.Error("a text within the limit was changed")
	}
}

// SplitOutput returns a diagnosis' log lines separately, so it removes only the "last output" quote from the text.
func TestSplitOutputKeepsTheOtherLogParts(t *testing.T) {
	text := phrase.Format("fails%s%s", phrase.LastOutput("b"), phrase.Output("; requests: GET /a.mjs"))
	got, output := SplitOutput(&messages.Reason{Text: text.String(), Parts: text.Parts(), Output: []string{"a", "b"}})
	if got != "fails; requests: GET /a.mjs" || len(output) != 2 {
		t.Errorf("got %q and %q, want the text without its last output, and both log lines", got, output)
	}
}

// The pod is named only if the Reason is about another object, such as one that depends on it.
func TestTextNamesThePodOfAContainer(t *testing.T) {
	pod := &messages.Reason{Resource: "pods", Subject: "pod db-0", Causes: []*messages.Reason{{Subject: "container c", Text: "crashes"}}}
	client := &messages.Reason{Resource: "pods", Subject: "pod web", Causes: []*messages.Reason{pod}}
	for r, want := range map[*messages.Reason]string{pod: "container c crashes", {Causes: []*messages.Reason{client}}: "pod db-0: container c crashes"} {
		if got := Text(r); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
