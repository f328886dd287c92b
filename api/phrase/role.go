package phrase

import (
	"strings"

	"github.com/troupe-sh/troupe/messages"
)

// Incidental is [Format] for words that change while a problem lasts, such as a counter or a pod's address. The first
// line of "troupe why" omits them, so the sentence must be complete without them.
func Incidental(format string, args ...any) Text {
	return Format(format, args...).withRole(messages.TextRole_TEXT_ROLE_INCIDENTAL)
}

// AsError marks t, a result of [LastOutput] or [Logged], as the error with which a summary starts.
func (t Text) AsError() Text { return t.withRole(messages.TextRole_TEXT_ROLE_ERROR) }

func (t Text) withRole(role messages.TextRole) Text {
	parts := t.Parts()
	for _, p := range parts {
		p.Role = role
	}
	return FromParts(parts...)
}

// IsIncidental reports whether p is from [Incidental].
func IsIncidental(p *messages.TextPart) bool { return p.Role == messages.TextRole_TEXT_ROLE_INCIDENTAL }

// IsError reports whether p is from [Text.AsError].
func IsError(p *messages.TextPart) bool { return p.Role == messages.TextRole_TEXT_ROLE_ERROR }

// LogLine returns the line that p, a result of [LastOutput] or [Logged], quotes.
func LogLine(p *messages.TextPart) string {
	if line, ok := strings.CutPrefix(p.Text, OutputPrefix); ok {
		return line
	}
	return strings.TrimPrefix(p.Text, loggedPrefix)
}
