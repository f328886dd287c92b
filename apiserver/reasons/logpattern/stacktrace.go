package logpattern

import (
	"regexp"
	"slices"
)

// traceHeading matches the lines that introduce or abbreviate stack frames.
var traceHeading = regexp.MustCompile(`^(Traceback \(|During handling of |The above exception |(PHP )?Stack trace:|runtime stack:| +\.\.\. \d+ )`)

// firstFrame returns the index of the entry's first stack frame, or 0 if it has none.
func (e Entry) firstFrame() int { return slices.IndexFunc(e.Lines[1:], frame.MatchString) + 1 }

func (e Entry) hasStackTrace() bool { return e.firstFrame() > 0 }

// startsException reports whether line i of a stack trace has an exception's type and the start of its message.
func (e Entry) startsException(i int) bool {
	if exception.MatchString(e.Lines[i]) {
		return true
	}
	if !isPython(e.Lines) || isIndented(e.Lines[i]) {
		return false
	}
	// Python prints an exception of any name below its frames. Its message can have indented lines too.
	for above := i - 1; above >= 0 && isIndented(e.Lines[above]); above-- {
		if frame.MatchString(e.Lines[above]) {
			return true
		}
	}
	return false
}

// frameLines returns the indexes of the lines that only give the location of an error. The whole message of every
// chained exception remains, because any of them can have the deciding fact.
func (e Entry) frameLines() (indexes []int) {
	if !e.hasStackTrace() {
		return nil
	}
	// Node.js quotes source code above the exception.
	inMessage := !slices.ContainsFunc(e.Lines[:e.firstFrame()], exception.MatchString)
	for i, line := range e.Lines {
		switch {
		case frame.MatchString(line) || traceHeading.MatchString(line):
			inMessage = false
		case e.startsException(i):
			inMessage = true
		}
		if !inMessage {
			indexes = append(indexes, i)
		}
	}
	return indexes
}
