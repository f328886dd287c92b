// Package harness has what the long suites share: the flags for make's FOCUS, SEED and PROGRAMS_DIR, the lines
// that make prints at the end, and the saving of logs. test/suites/table.go declares which flags a suite reads.
package harness

import (
	"flag"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

var (
	focus    = regexp.MustCompile("")
	seed     = flag.Uint64("seed", 1, "seed of the suite's random choices")
	programs = flag.String("programs", "bin", "`directory` with the programs to test, absolute or relative to the repository")
)

func init() {
	flag.TextVar(focus, "focus", focus, "run only the cases whose names match this regular `expression`")
}

// Focus returns the pattern for the names of the cases to run. By default it is empty, and matches every name.
func Focus() *regexp.Regexp { return focus }

// Select returns the cases whose names match [Focus]. It fails the test if there are none.
func Select[Case any](t lab.TB, cases []Case, name func(Case) string) []Case {
	t.Helper()
	if len(cases) == 0 {
		t.Fatalf("the suite has no cases")
	}
	selected := slices.DeleteFunc(slices.Clone(cases), func(c Case) bool { return !focus.MatchString(name(c)) })
	if len(selected) == 0 {
		t.Fatalf("no case matches %q; cases have names such as %q", focus, name(cases[0]))
	}
	return selected
}

// Seed returns the seed of the suite's random choices.
func Seed() uint64 { return *seed }

// Programs returns the absolute path of the directory with the programs to test.
func Programs(t lab.TB) string {
	t.Helper()
	if filepath.IsAbs(*programs) {
		return filepath.Clean(*programs)
	}
	return filepath.Join(must.Get(lab.Root())(t), *programs)
}

// Summarize logs a line that make prints again when the suite ends, also if it passes.
func Summarize(t lab.TB, format string, args ...any) {
	t.Helper()
	t.Logf("summary: %s", fmt.Sprintf(format, args...)) // test/suites looks for this mark
}
