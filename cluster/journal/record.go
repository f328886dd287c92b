package journal

import (
	"bytes"
	"slices"
	"sync"
	"unique"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// Decoder decodes a stored value and sets its resourceVersion to seq. It is normally api.Decode,
// wrapped by package seal for decryption.
type Decoder func(key api.Key, value []byte, seq uint64) (api.Object, error)

// Record is one immutable version of an object, with a cache of its decoded form.
type Record struct {
	Key   api.Key
	Seq   uint64   // the resourceVersion
	Value []byte   // the encoded object; encrypted for a Secret
	Index []string // its index terms, such as "node=n1"

	decode   Decoder
	mu       sync.Mutex
	object   api.Object // decoded on first use
	accessed bool       // since the last [State.TidyAll]
	// remnant avoids a second decode while someone else, such as a pod worker, holds the object. It is a
	// weakObject once the object was dropped from this cache, or a *decodedCRD, which takes the
	// place of object. Like [tree], it hides generic types from importers.
	remnant any
}

// Object returns the decoded value, which is cached and shared. Deep-copy it before modifying it.
func (r *Record) Object() (api.Object, error) {
	if r.Key.Resource == api.Definitions {
		return r.wholeCRD()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.accessed = true
	r.object = r.cachedObject()
	if r.object == nil {
		object, err := r.decode(r.Key, r.Value, r.Seq)
		if err != nil {
			return nil, err
		}
		r.object = object
	}
	return r.object, nil
}

// Peek is Object without filling the cache, for one-off scans.
func (r *Record) Peek() (api.Object, error) {
	if r.Key.Resource == api.Definitions {
		return r.wholeCRD()
	}
	r.mu.Lock()
	o := r.cachedObject()
	r.mu.Unlock()
	if o != nil {
		return o, nil
	}
	return r.decode(r.Key, r.Value, r.Seq)
}

// Detached returns a copy of r with a cache of its own, for a one-off scan that reads the object several times.
func (r *Record) Detached() *Record {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &Record{Key: r.Key, Seq: r.Seq, Value: r.Value, Index: r.Index, decode: r.decode, object: r.cachedObject()}
}

// Mentions is a prefilter that needs no decoding: if it returns false, no label, name or other string
// of the object equals text. It does not work for Secrets, which are encrypted.
func (r *Record) Mentions(text string) bool { return bytes.Contains(r.Value, []byte(text)) }

// Changed is a watch event. New is nil for a deletion, and Old is nil for a creation.
type Changed struct {
	Seq uint64
	Old *Record
	New *Record
	// Time is the leader's clock at the proposal, in Unix nanoseconds. It is 0 in partial replicas and in
	// history from older agents.
	Time int64

	author unique.Handle[command.Author]
}

// Author returns the user or actor that requested the change, if known.
func (c Changed) Author() (a command.Author, known bool) {
	if c.author == (unique.Handle[command.Author]{}) {
		return a, false
	}
	return c.author.Value(), true
}

// Because returns the trace context of the write that caused the change, if it was traced.
func (c Changed) Because() tracing.Context {
	a, _ := c.Author()
	return tracing.FromBinary(a.Trace)
}

// Differ reports whether any change creates or deletes an object, or alters the result of aspect.
func Differ[T comparable](changes []Changed, aspect func(api.Object) T) bool {
	return slices.ContainsFunc(changes, func(c Changed) bool {
		if c.Old == nil || c.New == nil {
			return true
		}
		oldObject, err := c.Old.Object()
		newObject, newErr := c.New.Object()
		return err != nil || newErr != nil || aspect(oldObject) != aspect(newObject)
	})
}

// retainedBytes is the memory cost of keeping c in the history: the size of its old value. The new
// value is either current or counted by a later change.
func (c Changed) retainedBytes() int {
	if c.Old == nil {
		return 0
	}
	return len(c.Old.Value)
}
