package logpattern

import (
	"cmp"
	"fmt"
	"slices"
)

// This file builds the excerpt of a log that an explanation quotes. An [Entry] is one message, and a [Pattern] is a
// group of similar entries, represented by one of them. The steps are:
//
//  1. [Rank] orders the patterns by how well they explain the failure.
//  2. [Telling] drops those that explain nothing. The caller can append [Last], the end of the log, for context.
//  3. [Excerpt] takes patterns from the front of that list while they fit, and returns their lines in the log's order.

const (
	maxEntries      = 10 // of an excerpt
	maxEntryLines   = 50 // of one entry, such as a stack trace
	maxExcerptLines = 70
	maxExcerptBytes = 8 << 10
)

// Telling returns the ranked patterns that may explain the failure. If the best is an error near the time of the
// failure, and more than a line of an access log, it omits the patterns from other times.
func Telling(ranked []Pattern) []Pattern {
	if len(ranked) == 0 {
		return nil
	}
	best := ranked[0]
	isAccessLog := best.key.status != 0
	explained := best.Near && best.IsError() && !isAccessLog
	return slices.DeleteFunc(slices.Clone(ranked), func(p Pattern) bool { return p.score <= 0 || explained && !p.Near })
}

// Last returns each of the last entries as a pattern of its own, newest first, to give an [Excerpt] context.
// entries must be a prefix of those that were ranked, so that their indexes agree.
func Last(entries []Entry) (patterns []Pattern) {
	for i := len(entries) - 1; i >= max(0, len(entries)-maxEntries); i-- {
		patterns = append(patterns, Pattern{Entry: entries[i], Near: true, key: keyOf(entries[i]), index: i})
	}
	return patterns
}

// Excerpt returns the lines of as many patterns as fit, in the order of the log. Each starts with its [Pattern.Label].
func Excerpt(patterns []Pattern, container string) (lines []string) {
	for _, p := range selectForExcerpt(patterns) {
		for _, line := range p.Lines {
			lines = append(lines, p.Label(container)+line)
		}
	}
	return lines
}

// StackFrames returns the indexes of the lines of an [Excerpt] that only give the location of an error.
func StackFrames(patterns []Pattern) (indexes []int32) {
	offset := 0
	for _, p := range selectForExcerpt(patterns) {
		for _, i := range p.frameLines() {
			indexes = append(indexes, int32(offset+i))
		}
		offset += len(p.Lines)
	}
	return indexes
}

// selectForExcerpt returns the first patterns that fit the limits, without repetitions and in the order of the log.
// Their lines are shortened by [Entry.Quote].
func selectForExcerpt(patterns []Pattern) (chosen []Pattern) {
	linesLeft, bytesLeft := maxExcerptLines, maxExcerptBytes
	for _, p := range patterns {
		if len(chosen) == maxEntries {
			break
		}
		p.Lines = p.Quote()
		repeated := slices.ContainsFunc(chosen, func(c Pattern) bool {
			similarRequest := p.key.status > 0 && p.key == c.key // an access log needs only one example
			sameText := c.Container == p.Container && slices.Equal(c.Lines, p.Lines)
			return similarRequest || sameText
		})
		if !repeated && len(p.Lines) <= linesLeft && sizeOf(p.Lines) <= bytesLeft {
			chosen = append(chosen, p)
			linesLeft -= len(p.Lines)
			bytesLeft -= sizeOf(p.Lines)
		}
	}
	slices.SortFunc(chosen, func(a, b Pattern) int { return cmp.Or(a.Time.Compare(b.Time), a.index-b.index) })
	return chosen
}

// Label returns a prefix for the lines of a pattern that is from another container, or not near the failure.
func (p Pattern) Label(container string) (label string) {
	if p.Container != container {
		label = "[" + p.Container + "] "
	}
	switch {
	case p.Near:
		return label
	case p.earlier:
		return label + "[earlier] "
	}
	return label + "[later] "
}

// Quote returns the entry's lines. If they are too many, it omits the middle of each list of stack frames, and then
// the middle of the rest.
func (e Entry) Quote() []string {
	fits := func(lines []string) bool { return len(lines) <= maxEntryLines && sizeOf(lines) <= maxExcerptBytes }
	if fits(e.Lines) {
		return e.Lines
	}
	const framesKept = 10
	var lines []string
	for rest := e.Lines; len(rest) > 0; { // each section is a heading and the indented frames below it
		end := 1
		for end < len(rest) && isIndented(rest[end]) {
			end++
		}
		lines = append(lines, withoutMiddle(rest[:end], framesKept+1)...)
		rest = rest[end:]
	}
	for keep := maxEntryLines; ; keep-- { // a single line always fits
		if short := withoutMiddle(lines, keep); fits(short) {
			return short
		}
	}
}

// withoutMiddle returns keep lines, half from each end, and puts the number of omitted lines between them.
func withoutMiddle(lines []string, keep int) []string {
	if len(lines) <= keep {
		return lines
	}
	mark := fmt.Sprintf("    … %d more", len(lines)-keep)
	return slices.Concat(lines[:keep-keep/2], []string{mark}, lines[len(lines)-keep/2:])
}

func sizeOf(lines []string) (bytes int) {
	for _, line := range lines {
		bytes += len(line)
	}
	return bytes
}
