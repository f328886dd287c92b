package reasons

import (
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/rootcause"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// This file redacts the output of "troupe why". A reason's text consists of typed parts (plain text, log output,
// references to objects), so that each part can be checked against the user's permissions.

// certificatesActor explains a TLS Secret by the state of its certificate. The events of the Ingress report that
// state too, so seeing it requires no permission on the Secret.
const certificatesActor = "control/controllers/certificates"

// renderForUser reduces r and its causes to what the user can read, and renders their texts from the
// remaining parts. If r names no resource, as for a container, about is the object that r belongs to.
func (q *inquiry) renderForUser(r *messages.Reason, about api.Key) {
	if r.Resource != "" {
		about = why.KeyOf(r)
		isCertificateState := r.Resource == api.Secrets && strings.HasPrefix(r.Actor, certificatesActor)
		if !q.viewer.CanRead(about) && !isCertificateState {
			name := "a " + why.Kind(r.Resource)
			*r = messages.Reason{Name: name, Subject: name, State: r.State, Severity: r.Severity, Code: rootcause.Hidden}
			why.SetText(r, phrase.Plain("is a cause, but you do not have permission to read it"))
			return
		}
	} else {
		r.Name = safetext.Truncate(r.Name, safetext.MaxName) // a label, such as an event's reason
	}
	if !q.viewer.Unrestricted() {
		r.Node, r.Actor = "", ""
		r.ProtoReflect().SetUnknown(nil) // fields of a newer agent cannot be authorized
	}
	if !q.canReadLogs(about) {
		r.Output = nil
	}
	why.SetText(r, q.redactText(why.TextOf(r), about))
	r.Text = printableLine(r.Text)
	for _, p := range r.Parts {
		p.Text = safetext.Compact(p.Text, safetext.MaxMessage)
	}
	for _, c := range slices.Concat(r.Causes, r.Notes) {
		q.renderForUser(c, about)
	}
}

// redactText replaces each part of text that the user cannot read with its fallback.
func (q *inquiry) redactText(text phrase.Text, about api.Key) phrase.Text {
	parts := text.Parts()
	for i, p := range parts {
		allowed, fallback := q.viewer.Unrestricted(), p.Fallback
		switch p.Kind {
		case messages.TextKind_TEXT_KIND_PLAIN:
			allowed = true
		case messages.TextKind_TEXT_KIND_LOG:
			allowed = q.canReadLogs(about)
		case messages.TextKind_TEXT_KIND_REFERENCE:
			allowed = q.viewer.CanRead(api.Key{Resource: p.Resource, Namespace: p.Namespace, Name: p.Name})
			if fallback == "" {
				fallback = phrase.Placeholder(p.Namespace, about.Namespace)
			}
		}
		p.Fallback = "" // not sent to the client
		if !allowed {
			parts[i] = &messages.TextPart{Kind: messages.TextKind_TEXT_KIND_PLAIN, Text: fallback}
		}
	}
	return phrase.FromParts(parts...)
}

// canReadLogs reports whether the user can read the log of a pod, or for another object, all logs in its namespace.
func (q *inquiry) canReadLogs(about api.Key) bool {
	if about.Resource != "pods" {
		about = api.Key{Resource: "pods", Namespace: about.Namespace}
	}
	return !q.withoutOutput && q.viewer.CanReadLogs(about)
}

// restrictUntyped completes the reasons of an older agent. Their texts have no parts and can name
// anything, so only administrators see them.
func restrictUntyped(r *messages.Reason) {
	if !why.Open(r) && len(r.Parts) == 0 { // an open reason is only a reference to an object
		why.SetState(r, r.State, "Unclassified")
		why.SetText(r, phrase.Admin(r.Text, "has a status that only an administrator can see until all nodes are upgraded"))
	}
	for _, c := range r.Causes {
		restrictUntyped(c)
	}
}

// stripTypes prepares r for an older agent, which would pass fields that it does not know on to any user.
func stripTypes(r *messages.Reason) {
	r.Code, r.Severity, r.Parts, r.Notes = "", messages.Severity_SEVERITY_UNSPECIFIED, nil, nil
	for _, c := range r.Causes {
		stripTypes(c)
	}
}
