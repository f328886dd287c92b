// Package logpattern finds the lines of a container's log that explain a failure. It joins the lines of each
// message, groups the messages that differ only in numbers and IDs, and ranks these patterns. It does no I/O.
package logpattern

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/safetext"
)

// maxLineGap is the longest pause between the lines of one message.
const maxLineGap = 500 * time.Millisecond

// Entry is one message of a log, such as an exception with its stack trace.
type Entry struct {
	Time      time.Time
	Container string
	Lines     []string // printable, and never empty
}

var colorCode = regexp.MustCompile(`\x1b\[[0-9;]*[mK]`)

// Parse returns the entries of a log whose lines start with timestamps, as pods/log adds them.
func Parse(container, log string) (entries []Entry) {
	var previous time.Time
	for line := range strings.Lines(log) {
		stamp, line, _ := strings.Cut(line, " ")
		at, err := time.Parse(time.RFC3339Nano, stamp)
		if line = printable(line); err != nil || line == "" {
			continue
		}
		if n := len(entries); n > 0 && at.Sub(previous) < maxLineGap && continues(entries[n-1].Lines, line) {
			entries[n-1].Lines = append(entries[n-1].Lines, line)
		} else {
			entries = append(entries, Entry{Time: at, Container: container, Lines: []string{line}})
		}
		previous = at
	}
	return entries
}

func printable(line string) string {
	if strings.Contains(line, "\x1b") {
		line = colorCode.ReplaceAllString(line, "")
	}
	return strings.TrimRight(safetext.Line(strings.ReplaceAll(line, "\t", "    "), safetext.MaxMessage), " ")
}

const pythonTraceback = "Traceback (most recent call last):"

var (
	// continuation matches the lines of stack traces that are not indented.
	continuation = regexp.MustCompile(`^([\]})^]|- |#\d+ |Caused by: |Next \S+: |During handling of |The above exception |Require stack:|Node\.js v|` +
		`goroutine \d+ |runtime stack:|\[signal |created by |(PHP )?Stack trace:|PHP +\d+\. |[\w./*()\[\]%-]+\(.*\)$)`)
	// exception matches the line of a stack trace that has the type and the message.
	exception = regexp.MustCompile(`^(Caused by: | *(\[cause\]: |---> )?[\w.$\\]*(Error|Exception)( \[\w+\])?(: |$))`)
	frame     = regexp.MustCompile(`^( +(at |File "|from \S+:\d|\S+\.go:\d)|#\d+ \S+[)}]|goroutine \d+ )`)
)

// continues reports whether line belongs to the same message as the lines before it.
func continues(lines []string, line string) bool {
	last := lines[len(lines)-1]
	switch {
	case isIndented(line):
		return !isIndented(lines[0]) || frame.MatchString(line) // some loggers indent every message
	case continuation.MatchString(line) || strings.Contains(line, " DETAIL:  ") || strings.Contains(line, " HINT:  "): // PostgreSQL
		return true
	case strings.ContainsAny(line[:1], "0123456789[{"): // a timestamp, a level or JSON
		return false
	}
	endsTraceback := isIndented(last) && isPython(lines)
	followsSource := strings.Trim(last, " ^") == "" // Node.js first points to the code that threw
	followsHeading := strings.HasSuffix(last, ":") || strings.HasPrefix(lines[0], "***") && len(lines) < 10
	return endsTraceback || followsSource || followsHeading
}

func isIndented(line string) bool { return line[0] == ' ' }

func isPython(lines []string) bool {
	return slices.ContainsFunc(lines[:min(len(lines), 2)], func(line string) bool { return strings.HasSuffix(line, pythonTraceback) })
}
