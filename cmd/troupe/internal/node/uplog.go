//go:build linux

package node

import (
	"bytes"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// logTail is the number of log lines that "troupe up" reads, and shows after a failed start.
const logTail = 20

// agentLog is the log of an agent that is starting.
type agentLog struct {
	name string          // where the user finds all of it
	tail func() []string // its last lines since the start
}

// fileLog returns the part of a log file that follows the offset from.
func fileLog(path string, from int64) agentLog {
	return agentLog{name: path, tail: func() []string {
		b, err := os.ReadFile(path)
		if err != nil {
			return []string{err.Error()}
		}
		if from <= int64(len(b)) { // otherwise the log was rotated
			b = b[from:]
		}
		return lastLines(b)
	}}
}

func lastLines(text []byte) []string {
	if text = bytes.TrimSpace(text); len(text) == 0 {
		return nil
	}
	lines := strings.Split(string(text), "\n")
	return lines[max(0, len(lines)-logTail):]
}

// describeStart is the progress of an agent that does not respond yet.
func (l agentLog) describeStart() string {
	if warning := lastWarning(l.tail()); warning != "" {
		return "the agent to start; its last warning: " + warning
	}
	return "the agent to start"
}

// explain adds the log to the error of a failed start. If the agent has exited with a message, that comes first.
func (l agentLog) explain(err error) error {
	lines := l.tail()
	if cause, others := cutExitMessage(lines); cause != "" {
		err, lines = fmt.Errorf("%s\n%w", cause, err), others
	}
	if len(lines) == 0 {
		return fmt.Errorf("%w; see %s", err, l.name)
	}
	return fmt.Errorf("%w\nthe last lines of %s:\n%s", err, l.name, strings.Join(lines, "\n"))
}

// The agent's log consists of records, and of the message with which it exits, which can have several lines.
const (
	recordPrefix = "time="
	exitPrefix   = "trouped: "
)

// cutExitMessage separates the last exit message from the other lines.
func cutExitMessage(lines []string) (message string, others []string) {
	for start, line := range slices.Backward(lines) {
		if !strings.HasPrefix(line, exitPrefix) {
			continue
		}
		end := start + 1
		for end < len(lines) && !strings.HasPrefix(lines[end], recordPrefix) {
			end++
		}
		message = strings.TrimPrefix(strings.Join(lines[start:end], "\n"), exitPrefix)
		return message, slices.Concat(lines[:start], lines[end:])
	}
	return "", lines
}

// warningRecord matches a warning or an error. The groups are its message and its attribute "error".
var warningRecord = regexp.MustCompile(`^time=\S+ level=(?:WARN|ERROR) msg=("(?:[^"\\]|\\.)*"|\S+)(?:.* error=("(?:[^"\\]|\\.)*"|\S+))?`)

// lastWarning returns the text of the last warning or error on one line, or "".
func lastWarning(lines []string) string {
	for _, line := range slices.Backward(lines) {
		match := warningRecord.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		var parts []string
		for _, value := range match[1:] {
			if text, err := strconv.Unquote(value); err == nil {
				value = text
			}
			if value != "" {
				parts = append(parts, strings.ReplaceAll(value, "\n", "; "))
			}
		}
		return strings.Join(parts, ": ")
	}
	return ""
}
