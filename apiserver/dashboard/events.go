package dashboard

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/safetext"
)

const maxObjectEvents = 50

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
	return []cell{stateCell(s), timeCell(lastSeen(e)), {Text: formatInt(int(n))}, {Text: safetext.Sentence(message, safetext.MaxMessage)}}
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

// objectEvents is the list of events on an object's page.
type objectEvents struct {
	Table table
	All   string // a link, if Table omits some
}

// events lists the events about the object at key, whose UID is empty if it was deleted. Like "troupe events --for", it
// selects them by name: an event can have no UID, a node's name in its place, or the UID of an earlier object.
func (p *Page) events(key api.Key, uid types.UID) objectEvents {
	// Most events need not be decoded.
	records := slices.DeleteFunc(p.Hub.List(eventResource, key.Namespace), func(r *journal.Record) bool { return !bytes.Contains(r.Value, []byte(key.Name)) })
	events := slices.DeleteFunc(journal.DecodeAllOrSkip[*corev1.Event](records), func(e *corev1.Event) bool {
		return !refersTo(e.InvolvedObject, p.Hub.KindFor(key.Resource), key, uid)
	})
	newestFirst(events)
	list := objectEvents{Table: table{Caption: "Events", Empty: "No events in the last hour.", Columns: eventColumns()}}
	if len(events) > maxObjectEvents {
		list.Table.Caption = fmt.Sprintf("Events (the latest %d of %s)", maxObjectEvents, formatInt(len(events)))
		list.All = pageURL(eventResource, "ns", key.Namespace, "q", key.Name)
	}
	for _, e := range events[:min(len(events), maxObjectEvents)] {
		row := p.eventRow(e)
		if about := e.InvolvedObject.UID; uid != "" && !slices.Contains([]types.UID{"", uid, types.UID(key.Name)}, about) {
			row[len(row)-1].More = "about an earlier object with this name"
		}
		list.Table.Rows = append(list.Table.Rows, row)
	}
	return list
}

// refersTo reports whether ref has the UID, or the kind and name, of the object at key. A reference can omit its API version.
func refersTo(ref corev1.ObjectReference, kind *api.Kind, key api.Key, uid types.UID) bool {
	if ref.Namespace != key.Namespace { // otherwise any tenant could add events to a node's page
		return false
	}
	sameGroup := ref.APIVersion == "" || ref.GroupVersionKind().Group == kind.Group
	sameKindAndName := sameGroup && ref.Kind == kind.Kind && ref.Name == key.Name
	sameUID := uid != "" && ref.UID == uid
	return sameUID || sameKindAndName
}
