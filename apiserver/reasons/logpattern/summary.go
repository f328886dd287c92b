package logpattern

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/internal/safetext"
)

const maxSummary = 400 // bytes

var leadingTime = regexp.MustCompile(`^\[?\d{4}[-/]\d\d[-/]\d\d[T ][\d:.,]+(Z| ?[+-][\d:]{4,5}| UTC| GMT)?\]? +`)

// Summary returns the entry's message as one short line, without its time.
// For a stack trace, that is the exception.
func (e Entry) Summary() string {
	e.Lines = slices.Clone(e.Lines)
	for i, line := range e.Lines {
		e.Lines[i] = line[len(leadingTime.FindString(line)):] // not empty, because no line ends with a space
	}
	text := e.message()
	var fields map[string]any
	if json.Unmarshal([]byte(text), &fields) == nil && len(text) > maxSummary/2 {
		if found := jsonMessages(fields); len(found) > 0 {
			text = strings.Join(slices.Compact(found), ": ")
		}
	}
	return safetext.Sentence(text, maxSummary)
}

// message returns the entry's text without its stack frames.
func (e Entry) message() string {
	lines := e.Lines
	if e.hasStackTrace() {
		for i, line := range slices.Backward(lines) {
			if e.startsException(i) {
				return line
			}
		}
		lines = lines[:e.firstFrame()]
	}
	if len(lines) == 1 {
		return lines[0]
	}
	isDecoration := func(line string) bool { return strings.Trim(line, " *=-#") == "" || line == "Stack trace:" }
	return safetext.Truncate(strings.Join(slices.DeleteFunc(slices.Clone(lines), isDecoration), " "), safetext.MaxMessage)
}

// messageFields hold the message and the error in the JSON of common loggers.
var messageFields = []string{
	"msg", "message", "Message", "@m", "event", "err", "error", "error.message", "errmsg", "cause", "reason", "detail",
	"exception", "Exception", "@x", "exc_info", "stack_trace", "context", "attr", "fields",
}

func jsonMessages(fields map[string]any) (found []string) {
	for _, name := range messageFields {
		switch value := fields[name].(type) {
		case map[string]any:
			found = append(found, jsonMessages(value)...)
		case string:
			if lines := strings.FieldsFunc(strings.ReplaceAll(value, "\t", " "), func(r rune) bool { return r == '\n' }); len(lines) > 0 {
				found = append(found, Entry{Lines: lines}.message())
			}
		}
	}
	return found
}
