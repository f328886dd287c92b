package redact

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// MinCopyLength is the length in bytes below which a value, such as a port, occurs in other text by chance.
const MinCopyLength = 6

// maxSearched bounds the work of [Masker.Replacer], in bytes of values.
const maxSearched = 256 << 10

// Replacer returns a replacer that masks further occurrences of what m has masked so far, and of its lines.
// It skips what is part of public, where the context would reveal the value. Unless complete, it lacks the longest values.
func (m *Masker) Replacer(public string) (r *Replacer, complete bool) {
	masks, complete := m.masksByForm(public)
	return newReplacer(masks), complete
}

// Copies is like [Masker.Replacer], but it also masks secrets, and matches only whole occurrences.
func (m *Masker) Copies(secrets []string, public string) (r *strings.Replacer, complete bool) {
	for _, secret := range slices.SortedFunc(slices.Values(secrets), shortestFirst) {
		m.Mask(secret)
	}
	masks, complete := m.masksByForm(public)
	var pairs []string
	for _, form := range slices.Backward(slices.SortedFunc(maps.Keys(masks), shortestFirst)) { // one value can begin with another
		pairs = append(pairs, form, masks[form])
	}
	return strings.NewReplacer(append(pairs, "<masked-", "<masked-")...), complete
}

func (m *Masker) masksByForm(public string) (masks map[string]string, complete bool) {
	masks = map[string]string{}
	remaining := maxSearched
	for _, value := range slices.SortedFunc(maps.Keys(m.numbers), shortestFirst) {
		if remaining -= len(value); remaining < 0 {
			break
		}
		mask := m.Mask(value)
		for _, form := range m.forms(value) {
			if masks[form] == "" && !strings.Contains(public, form) {
				masks[form] = mask
			}
		}
	}
	return masks, remaining >= 0
}

func shortestFirst(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }

// forms returns value and its lines as they can appear: plain, quoted, or already partly masked.
func (m *Masker) forms(value string) (all []string) {
	for _, text := range slices.Compact(append(strings.Split(value, "\n"), value)) {
		if text = strings.TrimSpace(text); len(text) >= MinCopyLength && utf8.ValidString(text) {
			escaped := strconv.Quote(text)
			all = append(all, text, escaped[1:len(escaped)-1], strings.ReplaceAll(text, "'", "''"))
			if !m.Unnumbered { // numbers are assigned before the copies are known
				all = append(all, m.Prose(text))
			}
		}
	}
	return all
}
