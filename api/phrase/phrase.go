// Package phrase builds text whose parts are authorized separately, such as a sentence that names
// an object of another namespace. The parts are kept apart and never parsed, so no name or log
// line can pass for another kind of part.
package phrase

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// Text is an immutable sequence of parts. It is comparable, and the zero Text is empty.
// It is a linked list: the fields describe the last part, and before holds the earlier ones.
type Text struct {
	before any // the preceding Text, or nil; a slice would not be comparable

	kind           messages.TextKind // decides who can see text
	text, fallback string            // other users see fallback
	object         api.Key           // for a reference: the object that the user must be able to read
	role           messages.TextRole
}

const plain = messages.TextKind_TEXT_KIND_PLAIN

// Plain returns v, as printed by fmt, for every user who can read the object that the text is
// about. A Text keeps its parts.
func Plain(v any) Text {
	if t, ok := v.(Text); ok {
		return t
	}
	return Text{}.concat(Text{kind: plain, text: fmt.Sprint(v)})
}

// About returns text for the users who can read an object. Other users get fallback, or a
// placeholder for a name if fallback is empty.
func About(object api.Key, text, fallback string) Text {
	return Text{kind: messages.TextKind_TEXT_KIND_REFERENCE, object: object, text: text, fallback: fallback}
}

// Name returns the name of an object, without its namespace, for the users who can read it.
func Name(object api.Key) Text { return About(object, object.Name, "") }

// Admin returns text for cluster administrators. Other users get fallback.
func Admin(text, fallback string) Text {
	return Text{kind: messages.TextKind_TEXT_KIND_ADMIN, text: text, fallback: fallback}
}

// AdminCommand quotes a command, and tells other users that only an administrator can run it.
func AdminCommand(command string) Text {
	return Admin(`"`+command+`"`, `"`+command+`" (needs an administrator)`)
}

// OutputPrefix precedes the line of [LastOutput].
const OutputPrefix = "; last output: "

// LastOutput ends a sentence with a container's log line, if any, for the users who can read logs.
func LastOutput(line string) Text {
	if line == "" {
		return Text{}
	}
	return Text{kind: messages.TextKind_TEXT_KIND_LOG, text: OutputPrefix + line}
}

const loggedPrefix = "; logged: "

// Logged is [LastOutput] for a line that need not be the last.
func Logged(line string) Text { return Output(loggedPrefix + line) }

// IsLogLine reports whether p is the result of [LastOutput] or [Logged].
func IsLogLine(p *messages.TextPart) bool {
	return IsLog(p) && (strings.HasPrefix(p.Text, OutputPrefix) || strings.HasPrefix(p.Text, loggedPrefix))
}

// Output is text that an app wrote, such as a probe's response, for the users who can read logs.
// Notifications omit it. It must end its sentence.
func Output(text string) Text { return Text{kind: messages.TextKind_TEXT_KIND_LOG, text: text} }

var formatVerb = regexp.MustCompile(`%[^a-zA-Z%]*[a-zA-Z%]`)

// Format is [fmt.Sprintf], without argument indexes and '*'. An argument's type decides who sees it:
//   - A Text keeps its parts.
//   - An [api.Key] is printed as NAMESPACE/NAME, for the users who can read that object.
//   - An error can name anything, so it is for administrators. Use [Plain] to show it to all.
//   - Any other value is plain.
func Format(format string, args ...any) (t Text) {
	if !slices.ContainsFunc(args, func(arg any) bool { _, ok := asText(arg); return ok }) {
		return Plain(fmt.Sprintf(format, args...))
	}
	end := 0 // of the previous verb in format
	for _, match := range formatVerb.FindAllStringIndex(format, -1) {
		t = t.concat(Plain(format[end:match[0]]))
		verb := format[match[0]:match[1]]
		end = match[1]
		if strings.HasSuffix(verb, "%") || len(args) == 0 {
			t = t.concat(Plain("%"))
			continue
		}
		part, ok := asText(args[0])
		if !ok {
			part = Plain(fmt.Sprintf(verb, args[0]))
		}
		t = t.concat(part)
		args = args[1:]
	}
	return t.concat(Plain(format[end:]))
}

// asText converts the argument types that [Format] treats specially. It returns false for other types.
func asText(arg any) (Text, bool) {
	switch arg := arg.(type) {
	case Text:
		return arg, true
	case api.Key:
		return About(arg, strings.TrimPrefix(arg.Namespace+"/"+arg.Name, "/"), ""), true
	case error:
		return Admin(arg.Error(), "(an administrator can see the error)"), true
	}
	return Text{}, false
}

// Join is [strings.Join].
func Join[T Text | api.Key](all []T, separator string) (t Text) {
	for i, item := range all {
		if i > 0 {
			t = t.concat(Plain(separator))
		}
		next, _ := asText(item)
		t = t.concat(next)
	}
	return t
}

// concat merges adjacent plain parts, so that equal sentences compare equal.
func (t Text) concat(next Text) Text {
	if before, ok := next.before.(Text); ok {
		t = t.concat(before)
	}
	switch {
	case next.text == "":
		return t
	case t.kind == plain && next.kind == plain && t.role == next.role:
		t.text += next.text
		return t
	case !t.Empty():
		next.before = t
	}
	return next
}

// Restrict applies [About] to t. If t is restricted already, only administrators see the result.
func (t Text) Restrict(object api.Key, fallback string) Text {
	if t.before == nil && t.kind == plain {
		return About(object, t.text, fallback)
	}
	return Admin(t.String(), fallback)
}

// Empty reports whether t has no text.
func (t Text) Empty() bool { return t.text == "" }

// String returns the whole text, as an administrator sees it.
func (t Text) String() string {
	if before, ok := t.before.(Text); ok {
		return before.String() + t.text
	}
	return t.text
}

// Error lets a function return a Text as its error.
func (t Text) Error() string { return t.String() }

// Parts returns t as new protobuf messages.
func (t Text) Parts() []*messages.TextPart {
	if t.Empty() {
		return nil
	}
	before, _ := t.before.(Text)
	return append(before.Parts(), &messages.TextPart{
		Kind: t.kind, Text: strings.ToValidUTF8(t.text, "\ufffd"), Fallback: t.fallback, Role: t.role,
		Resource: t.object.Resource, Namespace: t.object.Namespace, Name: t.object.Name,
	})
}

// FromParts is the inverse of [Text.Parts].
func FromParts(parts ...*messages.TextPart) (t Text) {
	for _, p := range parts {
		t = t.concat(Text{kind: p.Kind, role: p.Role, text: p.Text, fallback: p.Fallback, object: api.Key{Resource: p.Resource, Namespace: p.Namespace, Name: p.Name}})
	}
	return t
}

// IsLog reports whether p is from a container's log.
func IsLog(p *messages.TextPart) bool { return p.Kind == messages.TextKind_TEXT_KIND_LOG }
