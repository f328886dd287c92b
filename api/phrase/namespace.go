package phrase

import (
	"cmp"

	"github.com/troupe-sh/troupe/messages"
)

// In renders t for an Event, a status or an API warning in a namespace. All of that namespace's
// users can read those, so it has no parts for administrators and none about objects elsewhere.
func (t Text) In(namespace string) string {
	// Render the last part, then recurse into the parts before it.
	text := t.text
	if t.kind == messages.TextKind_TEXT_KIND_ADMIN {
		text = t.fallback
	} else if t.kind == messages.TextKind_TEXT_KIND_REFERENCE && t.object.Namespace != namespace {
		text = cmp.Or(t.fallback, Placeholder(t.object.Namespace, namespace))
	}
	if before, ok := t.before.(Text); ok {
		return before.In(namespace) + text
	}
	return text
}

// Placeholder returns the text to show instead of a hidden object's name. namespace is that object's
// namespace, and own is the namespace of the object that the sentence is about.
func Placeholder(namespace, own string) string {
	if namespace != own && namespace != "" && own != "" {
		return "(in another namespace)"
	}
	return "(name hidden)"
}
