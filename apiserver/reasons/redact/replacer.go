package redact

import (
	"index/suffixarray"
	"maps"
	"slices"
	"strings"
	"sync"
)

const (
	// cutMark is what nodes and the change history put in the place of the text that they cut off.
	cutMark = "…"
	// The lengths in bytes for which the rest of a value is recognized beside a cutMark.
	minRemnant, maxRemnant = 4, 256

	boundary = "\x00"
)

// Replacer masks the copies of known credentials. It is safe for concurrent use.
type Replacer struct {
	whole *strings.Replacer
	index func() *suffixarray.Index // of the values, each between two boundaries
}

// newReplacer takes the mask of each value.
func newReplacer(masks map[string]string) *Replacer {
	values := slices.SortedFunc(maps.Keys(masks), shortestFirst)
	var pairs []string
	for _, value := range slices.Backward(values) { // one value can begin with another
		pairs = append(pairs, value, masks[value])
	}
	return &Replacer{
		whole: strings.NewReplacer(append(pairs, "<masked", "<masked")...),
		index: sync.OnceValue(func() *suffixarray.Index {
			return suffixarray.New([]byte(boundary + strings.Join(values, boundary) + boundary))
		}),
	}
}

// Replace masks the values in text, including what remains of one that was cut.
func (r *Replacer) Replace(text string) string {
	pieces := strings.Split(r.whole.Replace(text), cutMark)
	for i := 1; i < len(pieces); i++ {
		pieces[i-1] = r.maskBeforeCut(pieces[i-1])
		pieces[i] = r.maskAfterCut(pieces[i])
	}
	return strings.Join(pieces, cutMark)
}

func (r *Replacer) maskBeforeCut(text string) string {
	for n := min(len(text), maxRemnant); n >= minRemnant; n-- {
		if start := len(text) - n; r.has(boundary + text[start:]) {
			return text[:start] + Masked
		}
	}
	return text
}

func (r *Replacer) maskAfterCut(text string) string {
	for n := min(len(text), maxRemnant); n >= minRemnant; n-- {
		if r.has(text[:n] + boundary) {
			return Masked + text[n:]
		}
	}
	return text
}

func (r *Replacer) has(text string) bool { return len(r.index().Lookup([]byte(text), 1)) > 0 }
