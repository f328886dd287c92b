// Package safetext shortens and escapes untrusted text, such as a tenant's object names, paths and messages, for a
// terminal, a web page, a chat message or a command line.
//
// Apply it where an output is written, not where a text is composed. Data for programs, such as JSON or a
// container's log, stays unchanged. All limits are in bytes, and must leave space for an ellipsis.
package safetext

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/shorten"
)

const (
	// MaxName fits an object's resource, namespace and name. A few kinds, such as Roles, allow names of any length.
	MaxName = 700
	// MaxMessage fits an explanation or an error.
	MaxMessage = 4096

	ellipsis = "…"
)

// Escape replaces invalid UTF-8, and the characters that control a terminal or reorder text, with escape sequences
// such as \x1b. It keeps newlines and tabs.
func Escape(text string) string {
	return escape(text, func(r rune) bool {
		if r <= unicode.MaxLatin1 {
			return r == '\n' || r == '\t' || !unicode.IsControl(r)
		}
		return !unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
	})
}

func escape(text string, keep func(rune) bool) string {
	var b strings.Builder
	copied := 0
	for i := 0; i < len(text); {
		r, size := utf8.DecodeRuneInString(text[i:])
		if invalid := r == utf8.RuneError && size == 1; invalid || !keep(r) {
			quoted := strconv.Quote(text[i : i+size])
			b.WriteString(text[copied:i])
			b.WriteString(quoted[1 : len(quoted)-1])
			copied = i + size
		}
		i += size
	}
	if copied == 0 {
		return text
	}
	b.WriteString(text[copied:])
	return b.String()
}

// Line returns text as one line of at most limit bytes. Whitespace becomes spaces, and other invisible characters
// are escaped. A long text loses its middle, because the cause of an error is usually at the end.
func Line(text string, limit int) string {
	text = cutMiddle(text, limit) // first, so that the cost does not depend on the input's length
	text = escape(text, func(r rune) bool { return unicode.IsPrint(r) || unicode.IsSpace(r) })
	return cutMiddle(strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) {
			return ' '
		}
		return r
	}, text), limit)
}

// Compact is like [Line], but also collapses consecutive spaces.
func Compact(text string, limit int) string {
	text = Line(text, limit)
	for strings.Contains(text, "  ") {
		text = strings.ReplaceAll(text, "  ", " ")
	}
	return text
}

// Sentence is like [Compact], but also removes the spaces at both ends.
func Sentence(text string, limit int) string { return strings.TrimSpace(Compact(text, limit)) }

func cutMiddle(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	half := (limit - len(ellipsis)) / 2
	return shorten.Bytes(text, half) + ellipsis + strings.ToValidUTF8(text[len(text)-half:], "")
}

// Truncate cuts off the end of a text that exceeds limit, and marks the cut. It escapes nothing.
func Truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return shorten.Bytes(text, limit-len(ellipsis)) + ellipsis
}

// digestMark precedes the digest in a shortened identifier. No object's name can contain a percent sign.
const digestMark = ellipsis + "%"

// Identifier replaces the end of a name that exceeds limit with a digest, so that different names stay different.
// It escapes nothing. The limit must be at least 20.
func Identifier(name string, limit int) string {
	if len(name) <= limit {
		return name
	}
	suffix := fmt.Sprintf("%s%.8x", digestMark, sha256.Sum256([]byte(name)))
	return shorten.Bytes(name, limit-len(suffix)) + suffix
}

// Key is [Identifier] for an object's resource, namespace and name.
func Key(key string) string { return Identifier(key, MaxName) }

// IsShortened reports whether [Identifier] has shortened an object's name.
func IsShortened(name string) bool { return strings.Contains(name, digestMark) }

// Placeholder stands for a name that cannot be part of a suggested command.
const Placeholder = "NAME"

// Argument quotes name for a command that a user may paste into bash or zsh. It returns [Placeholder] if the
// name is too long or already shortened, would be parsed as a flag, or cannot be passed to a program.
func Argument(name string) string {
	unusable := len(name) > MaxName || IsShortened(name) || strings.HasPrefix(name, "-") || strings.Contains(name, "\x00")
	if unusable {
		return Placeholder
	}
	if quoted := advice.QuoteUntrusted(name); len(quoted) <= MaxName {
		return quoted
	}
	return Placeholder
}
