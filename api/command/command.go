// Package command defines the commands of the registry actor, which write whole objects, and
// their results. The sender defaults and validates the objects with package api. The registry
// orders, versions and stores them.
package command

import (
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// Op is what a Change does.
type Op uint8

// The operations.
const (
	_      Op = iota
	Create    // a new object; 409 AlreadyExists if the name is taken
	Update    // replace all of it; 409 Conflict if Version or UID moved
	Status    // replace .status alone, whatever else changed meanwhile; UID must match
	Delete    // remove it from the registry at once (graceful deletion is an Update that sets deletionTimestamp: api.BeginDelete)
	Purge     // Delete, whatever finalizers the object has: whoever asks has seen to them
)

// Change is one write. Changes of one Commit succeed or fail each for itself.
type Change struct {
	Op      Op
	Key     api.Key    // may leave Name empty in a Create whose object has a generateName
	Object  api.Object // Create, Update and Status; frozen once sent
	UID     types.UID  // if set, the stored object must have it
	Version uint64     // if set, the stored object must have this resourceVersion
}

// Replace is an Update to is, if nobody has written since was was read.
func Replace(was, is api.Object) Change {
	return Change{Op: Update, Key: api.KeyOf(was), Object: is, UID: was.GetUID(), Version: api.VersionOf(was)}
}

// BeginDelete deletes an object as it was read, or begins to: what has to end first
// is updated and goes later.
func BeginDelete(o api.Object, now time.Time) Change {
	updated, gone := api.BeginDelete(o, nil, now)
	if gone {
		return Change{Op: Delete, Key: api.KeyOf(o), UID: o.GetUID(), Version: api.VersionOf(o)}
	}
	return Replace(o, updated)
}

// Commit asks the registry to write. The same ID again gets the same answer
// for ten minutes.
type Commit struct {
	ID      string // unique to this attempt: a client's, or actor path + start + ordinal
	Author  Author // who asks, for the history
	Changes []Change
	// Term is the term of leadership in which this is to be written or not at all;
	// empty: any. It does not leave the machine.
	Term string
}

// Author is who asked for a change: a user or an actor.
type Author struct {
	User   string
	Client string // what the user's program calls itself
	Actor  string // its path
	Node   string // the machine of the actor, or whose agent the user spoke with
	Trace  string // of which the change is a part, as [tracing.Context.Binary]; empty: of none
}

// Message is a as it crosses machines and stands in the journal.
func (a Author) Message() *messages.Author {
	return &messages.Author{User: a.User, Client: a.Client, Actor: a.Actor, Node: a.Node, Trace: []byte(a.Trace)}
}

// AuthorOf is the inverse of [Author.Message].
func AuthorOf(m *messages.Author) Author {
	return Author{User: m.GetUser(), Client: m.GetClient(), Actor: m.GetActor(), Node: m.GetNode(), Trace: string(m.GetTrace())}
}

// longestAuthor is far more than a name of Kubernetes has; clients call themselves
// what they like.
const longestAuthor = 253

// Within is a without what is too long to be kept with each change.
func (a Author) Within() Author {
	for _, text := range []*string{&a.User, &a.Client, &a.Actor, &a.Node} {
		if len(*text) > longestAuthor {
			*text = (*text)[:longestAuthor]
		}
		*text = strings.ToValidUTF8(*text, "")
	}
	a.Trace = tracing.FromBinary(a.Trace).Binary()
	return a
}

// Committed answers a Commit once it is durable, or failed as a whole.
type Committed struct {
	ID      string
	Err     error    // nothing was written (429 too many, 507 no room, 503 not the leader), or journal.ErrUnknownOutcome
	Results []Result // when Err is nil: one for each change, in their order
}

// Result is the answer to one Change: the object as it now stands (for a
// Delete, as it last stood), or an API status error (k8s.io/apimachinery/pkg/api/errors).
// The object shares its parts with the one that was handed in, or with the stored one: copy
// it before changing it.
type Result struct {
	Object api.Object
	Err    error
}

// Sync asks the registry to answer Synced once everything that it took in
// before has been committed or refused. An actor asks it when it starts, so
// that its first read sees the writes of its predecessor.
type Sync struct{}

// Synced answers Sync.
type Synced struct{}

// ReadIndex asks, on a machine that does not lead, for the sequence that a read
// of the present must have reached. The answer is IndexRead.
type ReadIndex struct{}

// IndexRead answers ReadIndex.
type IndexRead struct {
	Sequence uint64
	Err      error // an API status error: no leader could be asked
}
