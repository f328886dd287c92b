package report

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"
)

// A report has 32,000 bytes (MaxBytes), which long sections share by weight. A section that cannot get 400 bytes is
// listed under "Omitted", which happens only with 500 others. The multi-byte letters check where the text is cut.
func TestSpaceIsSharedByRelevance(t *testing.T) {
	for _, others := range []int{0, 10, 500} {
		sections := []section{
			{title: "Minor", text: strings.Repeat("minör\n", 1e5), weight: 2},
			{title: "Major", text: strings.Repeat("majör\n", 1e5), weight: 8},
			{title: "Short", text: "whole", weight: 2},
		}
		for i := range others {
			sections = append(sections, section{title: "Other", subject: fmt.Sprint(i), text: strings.Repeat("é", 5000), weight: 1})
		}
		got := render("# Title\n", sections)
		if len(got) > MaxBytes || len(got) < MaxBytes*9/10 || !utf8.ValidString(got) {
			t.Errorf("%d others: got %d bytes, want valid text of almost %d", others, len(got), MaxBytes)
		}
		if strings.Count(got, "majör") < 2*strings.Count(got, "minör") {
			t.Errorf("%d others: the relevant section has too little space", others)
		}
		for text, want := range map[string]bool{"whole\n": true, "bytes were cut": true, "## Omitted": others == 500} {
			if strings.Contains(got, text) != want {
				t.Errorf("%d others: has %q: want %t", others, text, want)
			}
		}
	}
}

// The subject loses its backtick and newline, the fence is longer than the one in the text, and control characters are
// escaped.
// The fence doubles until the text does not contain it, so it has six backticks.
func TestUsersTextStaysInItsBlock(t *testing.T) {
	got := render("", []section{{title: "Log", subject: "a`\n# b", text: "```\n# c\r\x1b[2J", weight: 1}})
	if want := "\n## Log `a' # b`\n``````\n```\n# c\\r\\x1b[2J\n``````\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
