package dashboard

import (
	"bytes"
	"cmp"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	maxObjectEvents = 30
	maxEventMessage = 1000 // characters
)

func eventColumns() []column {
	return []column{{Name: "Event"}, {Name: "Last seen", Class: "nowrap"}, {Name: "Count", Class: "number"}, {Name: "Message", Class: "text"}}
}

func lastSeen(e *corev1.Event) time.Time {
	if e.Series != nil {
		return e.Series.LastObservedTime.Time
	}
	return cmp.Or(e.LastTimestamp.Time, e.EventTime.Time, e.CreationTimestamp.Time)
}

func newestFirst(events []*corev1.Event) {
	slices.SortStableFunc(events, func(a, b *corev1.Event) int {
		// Times have a resolution of one second, so resource versions, compared as numbers, break ties.
		return cmp.Or(
			lastSeen(b).Compare(lastSeen(a)),
			cmp.Compare(len(b.ResourceVersion), len(a.ResourceVersion)), // more digits make a larger number
			cmp.Compare(b.ResourceVersion, a.ResourceVersion),
		)
	})
}

// eventRow returns the cells for [eventColumns].
func (p *Page) eventRow(e *corev1.Event) []cell {
	s := state{Level: levelDone, Word: cmp.Or(e.Reason, e.Type)}
	n := max(1, e.Count)
	if e.Type == corev1.EventTypeWarning {
		s.Level, s.Why = levelPoor, e.Type
	}
	if e.Series != nil {
		n = max(n, e.Series.Count)
	}
	// The zero key of an unknown kind still masks by names and formats.
	about, _ := p.resolveReference(e.InvolvedObject.APIVersion, e.InvolvedObject.Kind, e.Namespace, e.InvolvedObject.Name)
	message := masking.For(p.Hub.view, about).Text(p.Hub.eventMessage(e))
	return []cell{stateCell(s), timeCell(lastSeen(e)), {Text: formatInt(int(n))}, {Text: abbreviate(message, maxEventMessage)}}
}

func (p *Page) listEvents(r *http.Request) view {
	params := r.URL.Query()
	search := p.parseSearch(params.Get("q"))
	events := slices.DeleteFunc(journal.ListOrSkip[*corev1.Event](p.Hub, search.namespace), func(e *corev1.Event) bool {
		if !search.matchesLabels(e) {
			return true
		}
		about := e.InvolvedObject
		return len(search.words) > 0 && !matches(search.words, e.Namespace+"/"+about.Name, about.Kind, e.Type, e.Reason, p.Hub.eventMessage(e))
	})
	newestFirst(events)
	shown, pages := paginate(eventResource, params, events)
	const objectColumn = 3 // before Message
	t := table{Caption: "Events", Empty: noneFound("events in the last hour", params.Get("q")), Columns: slices.Insert(eventColumns(), objectColumn, column{Name: "Object"})}
	for _, e := range shown {
		about := e.InvolvedObject
		subject := cell{Text: about.Name, More: about.Kind}
		if key, ok := p.resolveReference(about.APIVersion, about.Kind, about.Namespace, about.Name); ok && key.Name != "" {
			subject.More = p.kindAndNamespace(key)
			if p.Hub.viewer.CanRead(key) { // a deleted object still has its history
				subject.Link = linkTo(key)
			}
		}
		t.Rows = append(t.Rows, slices.Insert(p.eventRow(e), objectColumn, subject))
	}
	return view{"list", "Events", list{Search: params.Get("q"), Hint: "warning, object, reason, message or ns:NAMESPACE", Table: t, Pages: pages}}
}

// events returns the table of the events about o. It decodes only the events that contain its UID.
func (p *Page) events(o api.Object) table {
	t := table{Caption: "Events", Empty: "No events in the last hour.", Columns: eventColumns()}
	uid, namespace := o.GetUID(), o.GetNamespace()
	if _, ok := o.(*corev1.Node); ok { // a node's events have its name as the UID, as in Kubernetes
		uid, namespace = types.UID(o.GetName()), metav1.NamespaceDefault
	}
	records := slices.DeleteFunc(p.Hub.List(eventResource, namespace), func(r *journal.Record) bool { return !bytes.Contains(r.Value, []byte(uid)) })
	events := slices.DeleteFunc(journal.DecodeAllOrSkip[*corev1.Event](records), func(e *corev1.Event) bool { return e.InvolvedObject.UID != uid })
	newestFirst(events)
	for _, e := range events[:min(len(events), maxObjectEvents)] {
		t.Rows = append(t.Rows, p.eventRow(e))
	}
	return t
}
