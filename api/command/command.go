// Package command defines the commands of the registry actor, which write whole objects, and
// their results. The sender defaults and validates the objects with package api. The registry
// orders, versions and stores them.
package command

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/shorten"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// Op is what a Change does.
type Op uint8

// The operations.
const (
	_      Op = iota
	Create    // a new object; 409 AlreadyExists if the name is taken
	Update    // replace the whole object; 409 Conflict if Version or UID differs
	Status    // replace only .status, regardless of other changes; UID must match
	Delete    // remove the object immediately (graceful deletion is an Update: see api.BeginDelete)
	Purge     // Delete regardless of finalizers, which the sender has dealt with
)

// Change is one write. The changes of a Commit succeed or fail independently.
type Change struct {
	Op      Op
	Key     api.Key    // may leave Name empty in a Create whose object has a generateName
	Object  api.Object // for Create, Update and Status; must not be modified once sent
	UID     types.UID  // if set, the stored object must have it
	Version uint64     // if set, the stored object must have this resourceVersion
}

// Replace returns an Update that succeeds only if the object has not changed since old was read.
func Replace(old, updated api.Object) Change {
	return Change{Op: Update, Key: api.KeyOf(old), Object: updated, UID: old.GetUID(), Version: api.VersionOf(old)}
}

// BeginDelete returns the change that deletes o, provided that o has not changed since it was read. If deletion
// must wait for a grace period or finalizers, the change is an Update that marks o as terminating.
func BeginDelete(o api.Object, now time.Time) Change {
	updated, gone := api.BeginDelete(o, nil, now)
	if gone {
		return Change{Op: Delete, Key: api.KeyOf(o), UID: o.GetUID(), Version: api.VersionOf(o)}
	}
	return Replace(o, updated)
}

// Commit asks the registry to write. Repeating an ID within ten minutes returns the first result.
type Commit struct {
	ID      string // unique to this attempt: a client's, or actor path + start + ordinal
	Author  Author // recorded in the history
	Changes []Change
	// Term, if set, is the only leadership term in which the commit may be written. It is not sent to other nodes.
	Term string
}

// Author is the user or actor that requested a change.
type Author struct {
	User   string
	Client string // the name that the user's program reports
	Actor  string // the actor's path
	Node   string // the node that runs the actor or received the user's request
	Trace  string // the change's trace, as [tracing.Context.Binary]; empty if untraced
}

// Message returns the form that is sent between nodes and stored in the journal.
func (a Author) Message() *messages.Author {
	return &messages.Author{User: a.User, Client: a.Client, Actor: a.Actor, Node: a.Node, Trace: []byte(a.Trace)}
}

// AuthorOf is the inverse of [Author.Message].
func AuthorOf(m *messages.Author) Author {
	return Author{User: m.GetUser(), Client: m.GetClient(), Actor: m.GetActor(), Node: m.GetNode(), Trace: string(m.GetTrace())}
}

// maxAuthorLength limits the fields of an Author, because clients can report any name.
const maxAuthorLength = 253

// Within returns a with its fields truncated and sanitized, so that it can be stored with each change.
func (a Author) Within() Author {
	for _, text := range []*string{&a.User, &a.Client, &a.Actor, &a.Node} {
		*text = shorten.Bytes(*text, maxAuthorLength)
	}
	a.Trace = tracing.FromBinary(a.Trace).Binary() // drops a malformed trace
	return a
}

// Committed is the response to a Commit that is durable or has failed as a whole.
type Committed struct {
	ID      string
	Err     error    // nothing was written (429 overloaded, 507 out of space, 503 not the leader), or journal.ErrUnknownOutcome
	Results []Result // when Err is nil: one for each change, in their order
}

// Result is the outcome of one Change: the stored object (for a Delete, its last state), or an API status error
// (k8s.io/apimachinery/pkg/api/errors). Object shares memory with the submitted or the stored object, so copy it
// before changing it.
type Result struct {
	Object api.Object
	Err    error
}

// Sync asks the registry to respond with Synced once all earlier commits are written or rejected. An actor sends
// it on start, so that its first read sees the writes that it made before a restart.
type Sync struct{}

// Synced answers Sync.
type Synced struct{}

// ReadIndex requests the sequence that the replica of a node other than the leader must reach before it serves a
// consistent read. The response is IndexRead.
type ReadIndex struct{}

// IndexRead answers ReadIndex.
type IndexRead struct {
	Sequence uint64
	Err      error // an API status error if no leader was reachable
}
