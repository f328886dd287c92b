package view

import (
	"bytes"
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// EventTime returns when e last occurred.
func EventTime(e *corev1.Event) time.Time {
	if e.Series != nil {
		return e.Series.LastObservedTime.Time
	}
	return cmp.Or(e.LastTimestamp.Time, e.EventTime.Time, e.CreationTimestamp.Time)
}

// Events returns the events about o, newest first, if the user can list them. Event recorders name
// an event after its object, so the sorted list can be searched by that prefix.
func (v View) Events(o api.Object) (all []*corev1.Event) {
	namespace := cmp.Or(o.GetNamespace(), metav1.NamespaceDefault)
	records, prefix := v.Optional().List("events", namespace), o.GetName()+"."
	i, _ := slices.BinarySearchFunc(records, prefix, func(r *journal.Record, name string) int { return strings.Compare(r.Key.Name, name) })
	for ; i < len(records) && strings.HasPrefix(records[i].Key.Name, prefix); i++ {
		e := journal.MustDecode[*corev1.Event](records[i])
		_, isNode := o.(*corev1.Node)
		about := e.InvolvedObject
		sameNode := isNode && about.Kind == "Node" && about.Name == o.GetName()
		if about.UID == o.GetUID() || sameNode {
			all = append(all, e)
		}
	}
	slices.SortStableFunc(all, func(a, b *corev1.Event) int { return EventTime(b).Compare(EventTime(a)) })
	return all
}

// HasRecentWarning reports whether an object has a recent Warning event. It is cheaper than [View.Events].
func (v View) HasRecentWarning(key api.Key) bool {
	type warnedIn string
	namespace := cmp.Or(key.Namespace, metav1.NamespaceDefault)
	return v.Optional().NeedList("events", namespace) &&
		Once(v, warnedIn(namespace), func() map[api.Key]bool { return warnedObjects(v.Public(), namespace) })[key]
}

// warnedObjects returns the keys of the objects that have a recent warning.
func warnedObjects(v View, namespace string) map[api.Key]bool {
	warned := map[api.Key]bool{}
	for _, record := range v.List("events", namespace) {
		if !bytes.Contains(record.Value, []byte(corev1.EventTypeWarning)) { // spares decoding most events
			continue
		}
		e := journal.MustDecode[*corev1.Event](record)
		if e.Type != corev1.EventTypeWarning || !v.IsRecent(EventTime(e)) {
			continue
		}
		about := e.InvolvedObject
		if k := v.Snapshot().KindNamed(schema.FromAPIVersionAndKind(about.APIVersion, about.Kind).GroupKind()); k != nil {
			warned[k.Key(about.Namespace, about.Name)] = true
		}
	}
	return warned
}

// EventText splits the message of e into plain text and the container output that it quotes, so that the output
// can be redacted. An Event stores only a string, and any controller can write one, so the split is a best effort.
// No permission depends on it: e is shown only to users who can read the stored Event.
func EventText(e *corev1.Event) phrase.Text {
	message, output, _ := strings.Cut(e.Message, phrase.OutputPrefix)
	return phrase.Format("%s%s", message, phrase.LastOutput(output))
}
