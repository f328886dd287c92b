package pattern_test

import (
	"math/rand/v2"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/pattern"
)

// Package pattern runs users' regular expressions within a cost budget. Its results must be those of package regexp,
// and its estimate, Size, must bound the compiled program.
func TestRandomExpressions(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	random := func(tokens string) (text string) {
		all := strings.Fields(tokens)
		for range r.IntN(8) {
			text += all[r.IntN(len(all))]
		}
		return text
	}
	for range 5000 {
		expression, text := random(`a b / é . ( ) (a|b) | * ? {2} {0,30} $ [^/] [(] \( \Q \E`), random("a b / é (")
		size, err := pattern.Size(expression)
		p, compileErr := pattern.Compile(expression, pattern.Start)
		if (err == nil) != (compileErr == nil) {
			t.Fatalf("%s: Size reports %v, and Compile %v", expression, err, compileErr)
		}
		if err != nil {
			continue
		}
		tree, _ := syntax.Parse(expression, syntax.Perl)
		if program, _ := syntax.Compile(tree.Simplify()); len(program.Inst) > 2*size+2 {
			t.Errorf("%s has the size %d and %d instructions", expression, size, len(program.Inst))
		}
		budget := pattern.Budget(1 << 30)
		want := regexp.MustCompile("^(?:" + tree.String() + ")").FindStringSubmatch(text)
		if got := p.Groups(text, &budget); !slices.Equal(got, want) || p.Match(text, &budget) != (want != nil) {
			t.Errorf("%s on %s: got %q, want %q", expression, text, got, want)
		}
		if prefix := pattern.LiteralPrefix(expression); want != nil && !strings.HasPrefix(text, prefix) {
			t.Errorf("%s matches %s, which lacks the prefix %s", expression, text, prefix)
		}
		p, _ = pattern.Compile(expression, pattern.Anywhere)
		if got, _ := p.ReplaceAll(text, "<$1>", &budget); got != regexp.MustCompile(expression).ReplaceAllString(text, "<$1>") {
			t.Errorf("%s replaces %s by %s", expression, text, got)
		}
	}
}

// The first three exceed MaxSize (2000), in which large Unicode classes and case-folded ranges count extra. The last
// exceeds the limit of 32 groups.
func TestExpensiveExpressionsAreRefused(t *testing.T) {
	for _, expression := range []string{"a{1000}b{1000}", `\pL{100}`, "(?i)" + strings.Repeat(`[B-\x{1E942}]`, 3), strings.Repeat("()", 40)} {
		if _, err := pattern.Size(expression); err == nil {
			t.Errorf("%s is accepted", expression)
		}
	}
}

// A match on /b fails at the second byte, so the long text after it must cost nothing.
func TestAMatchPaysForWhatItReads(t *testing.T) {
	p, _ := pattern.Compile("/a.*z", pattern.Start)
	for start, exhausts := range map[string]bool{"/a": true, "/b": false} {
		budget := pattern.Budget(1000)
		if p.Match(start+strings.Repeat("x", 1000), &budget); budget.Exhausted() != exhausts {
			t.Errorf("%s leaves a budget of %d; want it exhausted: %t", start, budget, exhausts)
		}
	}
}
