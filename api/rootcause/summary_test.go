package rootcause

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

func container(text phrase.Text) *messages.Reason {
	return &messages.Reason{Subject: "container c", Text: text.String(), Parts: text.Parts()}
}

func crash(logged string) *messages.Reason {
	return container(phrase.Format("has exited%s%s", phrase.Incidental(", 3 times in a row"), phrase.Logged(logged).AsError()))
}

func pod(name string, cause *messages.Reason) *messages.Reason {
	return &messages.Reason{Resource: "pods", Subject: "pod " + name, Causes: []*messages.Reason{cause}}
}

func TestHeadline(t *testing.T) {
	words := func(n int) string { return strings.Repeat(" word", n) }
	for name, c := range map[string]struct {
		cause *messages.Reason
		want  string
	}{
		"the error comes first": {crash("KeyError: 'DB'"), "KeyError: 'DB' (container c has exited)"},
		"a dependency is named": {pod("db-0", crash("[35] FATAL: full")), "FATAL: full (pod db-0: container c has exited)"},
		"nginx's header":        {crash("[error] 29#29: *17 no script"), "[error] no script (container c has exited)"},
		"Apache's header":       {crash("[Sat Jan 02 11:17:50 2027] [php:error] [pid 12] no driver"), "[php:error] no driver (container c has exited)"},
		"a long error":          {crash("error" + words(60)), "error" + words(28) + " …"},
		"long advice":           {container(phrase.Plain("fails" + words(20) + "; check" + words(20))), "container c fails" + words(20)},
		"wrapped errors":        {container(phrase.Plain("fails: a: b" + words(60) + ": denied")), "container c fails: a: b" + words(15) + " …" + words(8) + ": denied"},
		"an older agent":        {&messages.Reason{Subject: "container c", Text: "fails"}, "container c fails"},
	} {
		if got := Headline(&messages.Reason{Causes: []*messages.Reason{pod("web-x2", c.cause)}}); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTextStartsWithTheErrorAndKeepsTheCounters(t *testing.T) {
	if got, want := Text(pod("web", crash("no table"))), "no table (container c has exited, 3 times in a row)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestAHeadlineOfAnyLengthFitsInOneLine(t *testing.T) {
	for _, unit := range []string{"é", "表: ", "a; ", "\x1b\n"} {
		for n := range maxHeadline {
			text := strings.Repeat(unit, n)
			got := Headline(container(phrase.Format("a: b: c: %s%s", text, phrase.Logged(text).AsError())))
			if len(got) > maxHeadline || !utf8.ValidString(got) || strings.ContainsAny(got, "\x1b\n") {
				t.Fatalf("got %q, want a printable line of at most %d bytes", got, maxHeadline)
			}
		}
	}
}

func TestWholeIsAnUnshortenedHeadline(t *testing.T) {
	if short := pod("a", crash("KeyError: 'DB'")); Whole(short) != Headline(short) {
		t.Errorf("got %q, want %q", Whole(short), Headline(short))
	}
	logged := "KeyError:" + strings.Repeat(" word", 35)
	if got, want := Whole(pod("a", crash(logged))), logged+" (container c has exited)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
