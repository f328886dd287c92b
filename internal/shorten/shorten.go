// Package shorten limits the length of text without splitting a character.
package shorten

import "strings"

// Runes returns text for display in at most limit runes, of which the last is "…" if text was cut. A limit of
// zero or less means no limit.
func Runes(text string, limit int) string {
	if runes := []rune(text); limit > 0 && len(runes) > limit {
		return string(runes[:limit-1]) + "…"
	}
	return text
}

// Bytes returns the valid UTF-8 in the first limit bytes of text. It does not mark a cut.
func Bytes(text string, limit int) string {
	return strings.ToValidUTF8(text[:min(len(text), limit)], "")
}
