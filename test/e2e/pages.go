package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab"
)

// Step is a block of commands and the output that the page shows for it.
type Step struct{ Commands, Output string }

var (
	commandBlock = regexp.MustCompile("(?ms)^(<!-- not tested: [^\n]*\n)?```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?")
	readyCount   = regexp.MustCompile(`^\d+/\d+$`)
	// readOnlyCommand matches a single command that changes nothing.
	readOnlyCommand = regexp.MustCompile(`^(# .*\n)?(curl -sI? \S+|troupe (get|why|history|members|volume ls|actors --summary)\b.*)\n$`)
)

// Steps returns the steps of a page, without those that it marks as not tested.
func Steps(page string) (all []Step) {
	for _, m := range commandBlock.FindAllStringSubmatch(page, -1) {
		if m[1] == "" {
			all = append(all, Step{Commands: m[2], Output: m[3]})
		}
	}
	return all
}

// Run calls run, which executes the step's commands, and compares its output with the page.
// A step that changes nothing is repeated until it matches.
func (s Step) Run(t *testing.T, run func() (string, error)) (printed string) {
	t.Helper()
	try := func() (err error) {
		if printed, err = run(); err != nil {
			return fmt.Errorf("%w:\n%s", err, printed)
		}
		return s.check(printed)
	}
	if s.repeatable() {
		lab.Eventually(t, Timeout, s.Commands, try)
	} else if err := try(); err != nil {
		t.Fatalf("%s%v", s.Commands, err)
	}
	t.Logf("\n%s\n%s", s.Commands, printed)
	return printed
}

// repeatable reports whether the step may run again until it prints the expected output.
func (s Step) repeatable() bool { return readOnlyCommand.MatchString(s.Commands) }

// check returns an error unless printed contains the lines of the expected output, in order.
func (s Step) check(printed string) error {
	rest := printed
	for line := range strings.Lines(s.Output) {
		at := linePattern(line).FindStringIndex(rest)
		if at == nil {
			return fmt.Errorf("the page shows the line %q, but the output is:\n%s", strings.TrimSpace(line), printed)
		}
		rest = rest[at[1]:]
	}
	return nil
}

// linePattern matches a line of output whose generated names, addresses and times may differ.
func linePattern(line string) *regexp.Regexp {
	words := strings.Fields(line)
	for i, word := range words {
		switch {
		case word == "...":
			words[i] = `.*`
		case strings.ContainsAny(word, "0123456789") && !readyCount.MatchString(word):
			words[i] = `\S+`
		default:
			words[i] = regexp.QuoteMeta(word)
		}
	}
	return regexp.MustCompile(`(?m)^ *` + strings.Join(words, `\s+`) + ` *\r?$`)
}
