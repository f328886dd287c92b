package safetext

import (
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/safetext/safetexttest"
)

// The functions make untrusted text safe to print, and the numbers are limits in bytes. Argument quotes a word for a
// suggested shell command, or returns Placeholder if the word is unusable there. Escape keeps tabs and newlines. Line
// replaces line breaks with spaces and shortens in the middle, Compact collapses runs of spaces, and Sentence also
// trims them. "…" takes three bytes. An argument is unusable if it looks like a flag, contains NUL, is too long or was
// shortened. The limit is MaxName (700 bytes) after quoting, which turns each ";" into four bytes.
func TestExamples(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{Escape("größe\t👩\u200d💻\\n\n"), "größe\t👩\u200d💻\\n\n"},
		{Escape("\x1b[2J\r\xff\u202e."), `\x1b[2J\r\xff\u202e.`},
		{Line("  a\r\nb\u200b", 20), `  a  b\u200b`},
		{Line("open a-long-path: denied", 15), "open a…denied"},
		{Compact("   a\r\nb\n", 20), " a b "},
		{Sentence("   a\r\nb\n", 20), "a b"},
		{Truncate("größe", 7), "größe"},
		{Truncate("größe", 6), "gr…"},
		{Identifier("web", 20), "web"},
		{Argument("pods/web-1"), "pods/web-1"},
		{Argument("a;b"), `$'a\073b'`},
		{Argument("--all"), Placeholder},
		{Argument("a\x00b"), Placeholder},
		{Argument(strings.Repeat(";", 200)), Placeholder},
		{Argument(Identifier(strings.Repeat("a", 50), 30)), Placeholder},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}

// safetexttest.Text(seed, size) returns at least size bytes with control characters and invalid UTF-8. CheckEscaped
// fails if any remain. CheckLines also fails if the text starts a new line or exceeds the limit.
func TestOddTextIsEscapedAndShortened(t *testing.T) {
	for seed := range uint64(500) {
		text, limit := safetexttest.Text(seed, 600), 20+int(seed)*3
		safetexttest.CheckEscaped(t, "Escape", Escape(text))
		for name, convert := range map[string]func(string, int) string{"Line": Line, "Compact": Compact, "Sentence": Sentence} {
			got := convert(text, limit)
			safetexttest.CheckLines(t, name, got, limit)
			if again := convert(got, limit); again != got {
				t.Fatalf("seed %d: a second %s changes %q to %q", seed, name, got, again)
			}
		}
		if a, b := Identifier(text+"a", limit), Identifier(text+"b", limit); a == b || len(a) > limit {
			t.Fatalf("seed %d: the identifiers are %q and %q, want different ones of at most %d bytes", seed, a, b, limit)
		}
	}
}

func TestWriterJoinsSplitCharacters(t *testing.T) {
	for seed := range uint64(200) {
		text := safetexttest.Text(seed, 0) + "🙂"
		var out strings.Builder
		w := NewWriter(&out)
		for chunk := range slices.Chunk([]byte(text), 1+int(seed%7)) {
			if n, err := w.Write(chunk); n != len(chunk) || err != nil {
				t.Fatalf("wrote %d of %d bytes: %v", n, len(chunk), err)
			}
		}
		if want := Escape(text); out.String() != want {
			t.Fatalf("seed %d: got %q, want %q", seed, out.String(), want)
		}
	}
}
