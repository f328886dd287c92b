package reasons

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/messages"
)

// EventMessage returns the message of e as "why" shows it to viewer.
func EventMessage(viewer *rights.Viewer, e *corev1.Event) string {
	q := &inquiry{viewer: viewer}
	return q.redactText(q.eventText(e), api.Key{Namespace: e.Namespace}).String()
}

// eventText splits the message of e into plain text and the container output that it quotes, so that the output
// can be redacted. An Event stores only a string, and any controller can write one, so the split is a best effort.
// No permission depends on it: e is shown only to users who can read the stored Event.
func (q *inquiry) eventText(e *corev1.Event) phrase.Text {
	message, output, _ := strings.Cut(e.Message, phrase.OutputPrefix)
	return phrase.Format("%s%s", message, phrase.LastOutput(output))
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
