package pattern

import (
	"regexp"
	"strings"
	"unicode/utf8"
)

// quoted matches the parts of an expression in which parentheses and bars are literal.
// These are \Q...\E, an escaped character, and a character class.
var quoted = regexp.MustCompile(`(?s)\\Q.*?(\\E|$)|\\.|\[\^?\]?(\[:\^?\w+:\]|\\.|[^\]\\])*\]`)

// LiteralPrefix returns short text with which every match of an expression, valid or not, would begin.
func LiteralPrefix(expression string) string {
	const maxLength = 64
	// An alternation outside all parentheses, as in "a|b", leaves no common prefix.
	depth := 0
	for _, c := range quoted.ReplaceAllString(expression, "") {
		switch c {
		case '(':
			depth++
		case ')':
			depth--
		case '|':
			if depth <= 0 {
				return ""
			}
		}
	}
	// The prefix ends at the first metacharacter. The added "$" ensures that there is one.
	end := strings.IndexAny(expression+"$", `\.+*?()|[]{}^$`)
	if end < len(expression) && strings.IndexByte("*?{", expression[end]) >= 0 { // the preceding character is optional
		_, size := utf8.DecodeLastRuneInString(expression[:end])
		end -= size
	}
	return strings.ToValidUTF8(expression[:min(end, maxLength)], "")
}
