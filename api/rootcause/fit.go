package rootcause

import (
	"strings"

	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/internal/shorten"
)

const (
	ellipsis = " …"
	// minWrappings is the number of colons from which a text is taken for a chain of wrapped errors.
	minWrappings = 3
)

// fit returns text as a printable line of at most limit bytes. It keeps whole clauses if they fill enough of the line.
// Of a chain of wrapped errors it also keeps the end, which has the original error.
func fit(text string, limit int) string {
	text = safetext.Sentence(text, safetext.MaxMessage)
	if len(text) <= limit {
		return text
	}
	if end := strings.LastIndex(text[:limit], "; "); end >= limit/2 {
		return text[:end]
	}
	firstClause, _, _ := strings.Cut(text, "; ")
	if len(firstClause) > limit && strings.Count(firstClause, ": ") >= minWrappings {
		end := ellipsis + " " + lastWords(firstClause, limit/3)
		return firstWords(firstClause, limit-len(end)) + end
	}
	return firstWords(text, limit-len(ellipsis)) + ellipsis
}

// firstWords returns at most limit bytes from the start of a longer text. It splits only a very long word.
func firstWords(text string, limit int) string {
	if end := strings.LastIndexByte(text[:limit+1], ' '); end >= limit/2 {
		return text[:end]
	}
	return shorten.Bytes(text, limit)
}

// lastWords is like [firstWords], for the end of text.
func lastWords(text string, limit int) string {
	start := len(text) - limit
	if _, words, found := strings.Cut(text[start-1:], " "); found {
		return words
	}
	return strings.ToValidUTF8(text[start:], "")
}
