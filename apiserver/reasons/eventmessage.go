package reasons

import (
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
)

var qualifiedName = regexp.MustCompile(`[a-z0-9][a-z0-9-]*/[a-z0-9]([a-z0-9.-]*[a-z0-9])?`)

// EventMessage returns the message of e as "why" shows it to viewer.
func EventMessage(hub *journal.State, viewer *rights.Viewer, e *corev1.Event) string {
	q := &inquiry{hub: hub, viewer: viewer}
	return q.authorize(q.eventText(e), api.Key{Namespace: e.Namespace}).String()
}

// eventText marks the log line and the names of other namespaces' objects in the message of e.
// An Event stores only a string, and any controller can write one, so this is a best effort. No
// permission depends on it: e is shown only to users who can read the stored Event.
func (q *inquiry) eventText(e *corev1.Event) phrase.Text {
	if e.InvolvedObject.Kind == "Pod" { // an image name looks like NAMESPACE/NAME
		return phrase.Plain(e.Message)
	}
	message, output, _ := strings.Cut(e.Message, phrase.OutputPrefix)
	var parts []phrase.Text
	end := 0
	for _, at := range qualifiedName.FindAllStringIndex(message, -1) {
		parts, end = append(parts, phrase.Plain(message[end:at[0]]), q.foreignName(message[at[0]:at[1]])), at[1]
	}
	return phrase.Join(append(parts, phrase.Plain(message[end:]), phrase.LastOutput(output)), "")
}

// foreignName makes NAMESPACE/NAME a reference if it names an object, and the user can read none of that name.
func (q *inquiry) foreignName(text string) phrase.Text {
	namespace, name, _ := strings.Cut(text, "/")
	if q.viewer.CanList("pods", namespace) {
		return phrase.Plain(text)
	}
	var named []api.Key
	for _, k := range q.hub.Kinds() {
		if _, exists := q.hub.Get(k.Key(namespace, name)); exists && k.Namespaced {
			named = append(named, k.Key(namespace, name))
		}
	}
	if len(named) == 0 || slices.ContainsFunc(named, q.viewer.CanRead) {
		return phrase.Plain(text)
	}
	return phrase.About(named[0], text, "")
}
