// Package pattern compiles and runs tenants' RE2 expressions at a bounded cost.
//
// The length of an expression does not bound its cost: "a{1000}" compiles to a thousand
// instructions, and a case-insensitive range takes time for each character that it contains.
package pattern

import (
	"fmt"
	"io"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"
)

const (
	// MaxSize is the largest [Size] of one expression.
	MaxSize = 2000
	// maxGroups bounds the positions that each step of a match copies.
	maxGroups = 32

	wideRangeSize    = 900 // of a range that ends outside ASCII
	unicodeClassSize = 100 // of a class such as \pL
)

var errTooLarge = fmt.Errorf("the expression exceeds the size limit of %d, with its repetitions written out", MaxSize)

// Size estimates the cost of an expression. For ordinary expressions it is their length. It returns
// an error unless [Compile] accepts the expression; the size is then the cost of finding that out.
func Size(expression string) (int, error) {
	size := parseCost(expression)
	if size > MaxSize {
		return 0, errTooLarge
	}
	tree, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		return size, err
	}
	if tree.MaxCap() > maxGroups {
		return size, fmt.Errorf("the expression has more than %d groups", maxGroups)
	}
	if n := instructions(tree); n <= MaxSize {
		return max(size, n), nil
	}
	return size, errTooLarge
}

// parseCost counts what is expensive to parse, without parsing.
func parseCost(expression string) int {
	cost := len(expression) + unicodeClassSize*(strings.Count(expression, `\p`)+strings.Count(expression, `\P`))
	// Treat each "-" after the first "[" as a range, and charge for those that may end outside ASCII.
	_, rest, _ := strings.Cut(expression, "[")
	for rest != "" {
		_, rest, _ = strings.Cut(rest, "-")
		endsOutsideASCII := rest != "" && rest[0] >= utf8.RuneSelf
		if strings.HasPrefix(rest, `\x{`) || endsOutsideASCII {
			cost += wideRangeSize
		}
	}
	return cost
}

// instructions estimates the length of the compiled program. The parser limits nested repetitions,
// so the result cannot overflow.
func instructions(tree *syntax.Regexp) int {
	n := 1
	for _, sub := range tree.Sub {
		n += instructions(sub)
	}
	switch tree.Op {
	case syntax.OpLiteral:
		return len(tree.Rune)
	case syntax.OpCharClass:
		return n + len(tree.Rune)/16 // each repetition may get a copy of the ranges
	case syntax.OpRepeat:
		return n * max(tree.Min, tree.Max, 1)
	}
	return n
}

// Anchor says which part of a text an expression must match.
type Anchor string

// The anchors.
const (
	Anywhere Anchor = "%s"
	Start    Anchor = "^(?:%s)"
	Whole    Anchor = "^(?:%s)$"
)

// Pattern is a compiled expression. It is safe for concurrent use.
type Pattern struct {
	re   *regexp.Regexp
	size int
}

// Compile compiles an expression.
func Compile(expression string, anchor Anchor) (*Pattern, error) {
	size, err := Size(expression)
	if err != nil {
		return nil, err
	}
	re, err := regexp.Compile(fmt.Sprintf(string(anchor), expression))
	if err != nil { // \Q without \E has quoted the anchor
		re, err = regexp.Compile(fmt.Sprintf(string(anchor), expression+`\E`))
	}
	if err != nil {
		return nil, err
	}
	return &Pattern{re, max(size, 1)}, nil
}

// Budget is the work that is left for a series of matches, in characters read times the size of
// the expression. Once it is exhausted, the results of the matches are meaningless.
type Budget int

// Exhausted reports whether a match was cut short.
func (b Budget) Exhausted() bool { return b < 0 }

// meter charges for each character that a match reads. A match that fails early costs little.
type meter struct {
	text   string
	price  Budget // per character
	budget *Budget
}

// ReadRune implements [io.RuneReader].
func (m *meter) ReadRune() (rune, int, error) {
	*m.budget -= m.price
	if m.text == "" || m.budget.Exhausted() {
		return 0, 0, io.EOF
	}
	r, size := utf8.DecodeRuneInString(m.text)
	m.text = m.text[size:]
	return r, size, nil
}

// Match reports whether text matches.
func (p *Pattern) Match(text string, budget *Budget) bool {
	return p.re.MatchReader(&meter{text, Budget(p.size), budget})
}

// Groups returns the first match followed by its groups, or nil.
func (p *Pattern) Groups(text string, budget *Budget) (groups []string) {
	positions := p.re.FindReaderSubmatchIndex(&meter{text, Budget(p.size), budget})
	for i := 0; i < len(positions); i += 2 {
		start, end := max(positions[i], 0), max(positions[i+1], 0) // a group that did not match has the positions -1
		groups = append(groups, text[start:end])
	}
	return groups
}

// ReplaceAll is [regexp.Regexp.ReplaceAllString]. It also reports whether text matches.
func (p *Pattern) ReplaceAll(text, template string, budget *Budget) (string, bool) {
	const outputPrice = 16 // per byte of the result
	// Each match may read the rest of the text, and each $ may copy all of it.
	searchPrice := p.size * (len(text) + 1)
	maxOutput := len(template) + strings.Count(template, "$")*len(text)
	pricePerMatch := Budget(searchPrice + outputPrice*maxOutput)
	affordable := max(int(*budget/pricePerMatch), 0)
	matches := p.re.FindAllStringSubmatchIndex(text, affordable)
	*budget -= pricePerMatch * Budget(len(matches)+1) // one more for the search that finds nothing
	if budget.Exhausted() {
		return text, false
	}
	var result []byte
	end := 0
	for _, match := range matches {
		matchStart, matchEnd := match[0], match[1]
		result = append(result, text[end:matchStart]...)
		result = p.re.ExpandString(result, template, text, match)
		end = matchEnd
	}
	return string(result) + text[end:], len(matches) > 0
}
