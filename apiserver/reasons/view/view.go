// Package view is all that a rule of "troupe why" can read: the stored objects and what nodes measure.
// It authorizes each read, so a rule cannot reveal what its user cannot see.
package view

import (
	"net/netip"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Purpose is what a request is for.
type Purpose int

// The purposes, from the most detailed to the least.
const (
	Single     Purpose = iota // a person asks about one object
	List                      // a person asks about many
	Background                // notifications and metrics, whose texts leave the cluster and quote no container
)

// RecentWindow is how long a restart or a warning counts against an object that is otherwise healthy.
const RecentWindow = 10 * time.Minute

// Request is what all views of one request share.
type Request struct {
	Now          time.Time
	Purpose      Purpose
	Node, Leader string // this node, and the leader's or ""
	Domain       string
	ClusterDNS   netip.Addr
	Cache        *Cache
}

type shared struct {
	Request
	snapshot *journal.State
	sources  Sources
	user     *rights.Viewer
	memo     sync.Map
}

// View reads on behalf of a user. An object that the user cannot read looks absent. A rule could take that for a
// failure, so a view from [View.Recording] records the refusal, and the rule's findings are dropped.
type View struct {
	*shared
	// Answer is what the actor of the object under examination reported, without causes, or nil while screening.
	// Reason is the object's explanation after the earlier stages. Rules must not change either.
	Answer, Reason *messages.Reason
	// Root is the object that the whole explanation is about.
	Root api.Key
	// Screening is set while the cheap rules select the objects to examine. No actor has been asked then.
	Screening bool

	viewer   *rights.Viewer
	refused  *bool
	subject  *journal.Record
	unquoted bool
}

// New returns the view of one request. It is safe for concurrent use.
func New(r Request, snapshot *journal.State, sources Sources, viewer *rights.Viewer) View {
	return View{shared: &shared{Request: r, snapshot: snapshot, sources: sources, user: viewer}, viewer: viewer}
}

// At returns a view that need not look up the object under examination again.
func (v View) At(subject *journal.Record) View {
	v.subject = subject
	return v
}

// Recording returns a view that records its refusals, and is not safe for concurrent use.
func (v View) Recording() View {
	v.refused = new(bool)
	return v
}

// TakeRefusal reports whether a recording view has refused a read since the last call.
func (v View) TakeRefusal() (refused bool) {
	refused, *v.refused = *v.refused, false
	return refused
}

// Optional returns a view that records no refusal, for reads without which a finding is only less specific.
func (v View) Optional() View {
	v.refused = nil
	return v
}

var everything = rights.Unrestricted()

// Public returns a view that reads everything. It is for facts that any user of the examined object can
// observe, such as a Service's endpoints or the certificate that a host serves.
func (v View) Public() View {
	v.viewer = everything
	return v
}

// AsUser undoes [View.Public].
func (v View) AsUser() View {
	v.viewer = v.user
	return v
}

// Snapshot returns the stored state for other packages' functions. Like [View.Public], it authorizes nothing.
func (v View) Snapshot() *journal.State { return v.snapshot }

func (v View) record(allowed bool) bool {
	if !allowed && v.refused != nil {
		*v.refused = true
	}
	return allowed
}

// Need declares that a conclusion depends on an object, and reports whether the user can read it.
func (v View) Need(key api.Key) bool { return v.record(v.viewer.CanRead(key)) }

// NeedList is [View.Need] for all objects of a resource in a namespace, or in all if namespace is empty.
func (v View) NeedList(resource, namespace string) bool {
	return v.record(v.viewer.CanList(resource, namespace))
}

// NeedLogs is [View.Need] for the log of a pod, or for another object, all logs in its namespace.
func (v View) NeedLogs(about api.Key) bool {
	if about.Resource != "pods" {
		about = api.Key{Resource: "pods", Namespace: about.Namespace}
	}
	return v.record(v.Purpose != Background && v.viewer.CanReadLogs(about))
}

// NeedAdmin is [View.Need] for facts about hosts.
func (v View) NeedAdmin() bool { return v.record(v.viewer.Unrestricted()) }

// UserName returns the name of another user as this one can see it.
func (v View) UserName(name string) string { return v.viewer.UserName(name) }

// Record returns the stored form of an object, or nil.
func (v View) Record(key api.Key) *journal.Record {
	if !v.Need(key) {
		return nil
	}
	if v.subject != nil && v.subject.Key == key {
		return v.subject
	}
	record, _ := v.snapshot.Get(key)
	return record
}

// Object returns an object, or nil. The caller must not modify it.
func (v View) Object(key api.Key) api.Object { return journal.MustDecode[api.Object](v.Record(key)) }

// Exists reports whether an object is known to exist.
func (v View) Exists(key api.Key) bool { return key == problem.Cluster || v.Record(key) != nil }

// Missing reports whether an object is known not to exist.
func (v View) Missing(key api.Key) bool { return v.Need(key) && !v.Exists(key) }

// List returns the objects of a resource, sorted by key. The caller must not modify the result.
func (v View) List(resource, namespace string) []*journal.Record {
	if !v.NeedList(resource, namespace) || !v.snapshot.Any(resource) {
		return nil
	}
	type listKey struct{ resource, namespace string }
	return Once(v, listKey{resource, namespace}, func() []*journal.Record { return v.snapshot.List(resource, namespace) })
}

// Get returns an object if it is a T, and otherwise nil.
func Get[T api.Object](v View, key api.Key) T {
	o, _ := v.Object(key).(T)
	return o
}

// Named is [Get] for the built-in kind T, which selects the resource.
func Named[T api.Object](v View, namespace, name string) T {
	return Get[T](v, journal.Key[T](namespace, name))
}

// All decodes the result of [View.List].
func All[T api.Object](v View, resource, namespace string) []T {
	return journal.MustDecodeAll[T](v.List(resource, namespace))
}

// AllOf is [All] for the built-in kind T, which selects the resource.
func AllOf[T api.Object](v View, namespace string) []T {
	return All[T](v, journal.Resource[T](), namespace)
}

// Indexed is [All] for the objects that have a term of the index, such as [api.OnNode].
func Indexed[T api.Object](v View, term, resource, namespace string) (all []T) {
	if !v.NeedList(resource, namespace) {
		return nil
	}
	for _, record := range v.snapshot.Index(term, resource) {
		if namespace == "" || record.Key.Namespace == namespace {
			all = append(all, journal.MustDecode[T](record))
		}
	}
	return all
}

// IsRecent reports whether t is within [RecentWindow].
func (v View) IsRecent(t time.Time) bool { return v.Now.Sub(t).Abs() < RecentWindow }
