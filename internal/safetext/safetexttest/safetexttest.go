// Package safetexttest generates odd text, and checks what an output has made of it.
package safetexttest

import (
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	// Marker starts every generated text, so that a test can confirm that the text has reached an output.
	Marker = "oddtext"
	// ForgedLine is a newline within every generated text, with the word after it.
	ForgedLine = "\nforged"
)

var fragments = []string{
	"\x1b[2J", "\x1b]0;title\a", "\u009b31m", "\b\b", "\r", "\x00", "\x7f", "\x0e", // terminal controls
	ForgedLine, "\t", "\v", "\f", "\u0085", "\u2028", "\u00a0", "   ", // whitespace
	"\u202e", "\u2066", "\u200b", "\ufeff", "größe", "日本", "🙂", "\xff", "\xe2\x82", // Unicode and invalid UTF-8
	"; echo x #", "$(echo x)", "`echo x`", "'", `"`, `\`, "*", "!!", "--flag", "/", "%s", // shells and format strings
	"@everyone", "<!channel>", "```", "[a](b)", "&amp;", "<img src=x>", "{{.}}", // markup
}

// Text returns at least size bytes that contain every odd fragment, in an order that depends on seed.
func Text(seed uint64, size int) string {
	random := rand.New(rand.NewPCG(seed, 0))
	var b strings.Builder
	b.WriteString(Marker)
	for {
		for _, i := range random.Perm(len(fragments)) {
			b.WriteString(fragments[i])
		}
		if b.Len() >= size {
			return b.String()
		}
	}
}

// Name is like [Text], but returns a valid name for a Role or PodDisruptionBudget.
func Name(seed uint64, size int) string {
	return strings.NewReplacer("/", "_", "%", "_", "\x00", "_").Replace(strings.ToValidUTF8(Text(seed, size), "__"))
}

var control = regexp.MustCompile(`[\x00-\x08\x0b-\x1f\x7f-\x9f\x{2028}-\x{202e}\x{2066}-\x{2069}]`)

// CheckEscaped fails the test if output has invalid UTF-8, or characters that control a terminal or reorder text.
func CheckEscaped(t testing.TB, what, output string) {
	t.Helper()
	if !utf8.ValidString(output) {
		t.Errorf("%.80q has invalid UTF-8: %.300q", what, output)
	}
	if at := control.FindStringIndex(output); at != nil {
		t.Errorf("%.80q has the character %q in %.120q", what, output[at[0]:at[1]], output[max(at[0]-60, 0):])
	}
}

// CheckLines is like [CheckEscaped], but also fails if generated text has started a line or output exceeds limit bytes.
func CheckLines(t testing.TB, what, output string, limit int) {
	t.Helper()
	CheckEscaped(t, what, output)
	if strings.Contains(output, ForgedLine) {
		t.Errorf("%.80q has a forged line: %.600q", what, output)
	}
	if len(output) > limit {
		t.Errorf("%.80q has %d bytes, want at most %d", what, len(output), limit)
	}
}
