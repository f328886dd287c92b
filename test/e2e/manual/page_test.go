//go:build integration

package manual_test

import (
	"fmt"
	"regexp"
	"strings"
)

// step is a block of commands and the output that the page shows for it.
type step struct{ commands, output string }

var (
	block      = regexp.MustCompile("(?ms)^(<!-- not tested: [^\n]*\n)?```sh\n(.*?)^```\n(?:\n```text\n(.*?)^```\n)?")
	readyCount = regexp.MustCompile(`^\d+/\d+$`)
	// query matches a single command that changes nothing.
	query = regexp.MustCompile(`^(curl -s \S+|troupe (get|why|history|volume ls)\b.*)\n$`)
)

// steps returns the steps of a page, without those that it marks as not tested.
func steps(page string) (all []step) {
	for _, m := range block.FindAllStringSubmatch(page, -1) {
		if m[1] == "" {
			all = append(all, step{commands: m[2], output: m[3]})
		}
	}
	return all
}

// repeatable reports whether the step may run again until it prints the expected output.
func (s step) repeatable() bool { return query.MatchString(s.commands) }

// check returns an error unless printed contains the lines of the expected output, in order.
func (s step) check(printed string) error {
	rest := printed
	for line := range strings.Lines(s.output) {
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
	return regexp.MustCompile(`(?m)^ *` + strings.Join(words, `\s+`) + ` *$`)
}
