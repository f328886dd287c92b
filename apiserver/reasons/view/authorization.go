package view

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// This file redacts a finished explanation, whose actors and observers did not know the user. A reason's text
// consists of typed parts (plain text, log output, references to objects), which are checked separately.

// certificatesActor explains a TLS Secret by the state of its certificate. The events of the Ingress report that
// state too, so seeing it requires no permission on the Secret.
const certificatesActor = "control/controllers/certificates"

// Authorize reduces r and its causes to what the user can read, and renders their texts from the
// remaining parts. If r names no resource, as for a container, about is the object that r belongs to.
func (v View) Authorize(r *messages.Reason, about api.Key) {
	if r.Resource != "" {
		about = why.KeyOf(r)
		isCertificateState := r.Resource == api.Secrets && strings.HasPrefix(r.Actor, certificatesActor)
		if !v.viewer.CanRead(about) && !isCertificateState {
			name := "a " + why.Kind(r.Resource)
			*r = messages.Reason{Name: name, Subject: name, State: r.State, Severity: r.Severity, Code: rootcause.Hidden}
			why.SetText(r, phrase.Plain("is a cause, but you do not have permission to read it"))
			return
		}
	} else {
		r.Name = safetext.Truncate(r.Name, safetext.MaxName) // a label, such as an event's reason
	}
	if !v.viewer.Unrestricted() {
		r.Node, r.Actor = "", ""
		r.ProtoReflect().SetUnknown(nil) // fields of a newer agent cannot be authorized
	}
	if !v.Optional().NeedLogs(about) {
		r.Output = nil
		r.StackFrames = nil
	}
	why.SetText(r, v.Redact(why.TextOf(r), about))
	r.Text = PrintableLine(r.Text)
	for _, p := range r.Parts {
		p.Text = safetext.Compact(p.Text, safetext.MaxMessage)
	}
	for _, c := range slices.Concat(r.Causes, r.Notes) {
		v.Authorize(c, about)
	}
}

// Redact replaces each part of text that the user cannot read with its fallback.
func (v View) Redact(text phrase.Text, about api.Key) phrase.Text {
	parts := text.Parts()
	for i, p := range parts {
		allowed, fallback := v.viewer.Unrestricted(), p.Fallback
		switch p.Kind {
		case messages.TextKind_TEXT_KIND_PLAIN:
			allowed = true
		case messages.TextKind_TEXT_KIND_LOG:
			allowed = v.Optional().NeedLogs(about)
		case messages.TextKind_TEXT_KIND_REFERENCE:
			allowed = v.viewer.CanRead(api.Key{Resource: p.Resource, Namespace: p.Namespace, Name: p.Name})
			if fallback == "" {
				fallback = phrase.Placeholder(p.Namespace, about.Namespace)
			}
		}
		p.Fallback = "" // not sent to the client
		if !allowed {
			parts[i] = &messages.TextPart{Kind: messages.TextKind_TEXT_KIND_PLAIN, Text: fallback, Role: p.Role}
		}
	}
	return phrase.FromParts(parts...)
}

// PrintableLine returns text as the text of a reason shows it.
func PrintableLine(text string) string { return safetext.Sentence(text, safetext.MaxMessage) }

// Shows reports whether the user already sees text in r or in one of its causes, so that adding it
// would be a repetition. It ignores hidden parts, which a user could otherwise guess with events.
func (v View) Shows(r *messages.Reason, about api.Key, text phrase.Text) bool {
	asEvent := proto.CloneOf(r)
	wordAsEvent(asEvent, about.Namespace)
	return slices.ContainsFunc([]*messages.Reason{proto.CloneOf(r), asEvent}, func(r *messages.Reason) bool {
		v.Authorize(r, about)
		return containsText(r, PrintableLine(text.String())) || containsText(r, PrintableLine(v.Redact(text, about).String()))
	})
}

func containsText(r *messages.Reason, text string) bool {
	return strings.Contains(r.Text, text) || slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool { return containsText(c, text) })
}

// wordAsEvent redacts r and its causes as the messages of Events in namespace are redacted, so that the two can be compared.
func wordAsEvent(r *messages.Reason, namespace string) {
	for i, p := range r.Parts {
		if text := phrase.FromParts(p).In(namespace); text != p.Text {
			r.Parts[i] = &messages.TextPart{Kind: messages.TextKind_TEXT_KIND_PLAIN, Text: text}
		}
	}
	for _, c := range r.Causes {
		wordAsEvent(c, namespace)
	}
}
