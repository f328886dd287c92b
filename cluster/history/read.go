package history

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/messages"
)

// Select selects one object. Leaving out Name, then Namespace, then Resource widens it to the resource's
// objects in a namespace, in all namespaces, and to all objects.
type Select api.Key

func (s Select) matches(k api.Key) bool {
	matches := func(want, got string) bool { return want == "" || want == got }
	return matches(s.Resource, k.Resource) && matches(s.Namespace, k.Namespace) && matches(s.Name, k.Name)
}

// canMatch reports whether s can select objects in a namespace.
func (s Select) canMatch(namespace string) bool {
	if kind := api.KindFor(s.Resource); kind != nil && !kind.Namespaced {
		return false
	}
	return s.Namespace == "" || s.Namespace == namespace
}

// indexHash returns a hash that is in the head of every block with selected objects. It returns false if any block
// may have some.
func (s Select) indexHash() (uint32, bool) {
	hashes := indexHashes(api.Key(s))
	ofResource, ofNamespace, ofObject := hashes[0], hashes[1], hashes[2]
	switch {
	case s.Resource == "":
		return 0, false
	case s.Name != "":
		return ofObject, true
	case s.Namespace != "":
		return ofNamespace, true
	}
	return ofResource, true
}

// Change is a recorded change of one object.
type Change struct {
	Key     api.Key
	Version uint64
	Time    time.Time
	Author  *command.Author // nil: not known
	Several bool            // it merges an unknown number of changes
	Old     *Object         // nil: created
	New     *Object         // nil: deleted
}

// Object is one version of an object.
type Object struct {
	Key     api.Key
	Version uint64 // its resourceVersion
	Value   []byte // from api.Encode; a Secret's values are replaced by digests
}

// Gap is a time range in which changes are missing from the history.
type Gap struct {
	Since, Until time.Time
	Reason       string
	// The versions in (after, upTo] are missing. The two are equal if changes were only merged.
	after, upTo uint64
	namespace   string // if set, only this namespace's changes are missing
}

// view is a snapshot of the history.
type view struct {
	files    []file
	pending  []batch // not yet written
	redactor redactor
	state    *journal.State // the state after the last change
	replaced replacedFiles
}

// ErrNone reports that there is no history yet.
var ErrNone = errors.New("this agent has no history yet: try again in a moment")

// view collects the latest changes and returns a snapshot. The caller must pass it to closeView.
func (s *Store) view() (*view, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.collect()
	if s.collected == nil {
		return nil, ErrNone
	}
	v := &view{state: s.collected, redactor: newRedactor()}
	v.replaced.byPath = map[string]*os.File{}
	s.views[v] = struct{}{}
	for i, f := range s.files {
		v.files = append(v.files, *f)
		v.files[i].replaced = &v.replaced
	}
	for _, b := range s.pending {
		v.pending = append(v.pending, *b)
	}
	return v, nil
}

// begins returns when the history begins. It skips a beginning that is dated in the future.
func (v *view) begins() time.Time {
	segments := v.segments()
	if len(segments) == 0 {
		return time.Unix(0, v.state.Time())
	}
	first := slices.IndexFunc(segments, func(p segment) bool { return !wallclock.IsFuture(time.UnixMilli(p.earliest), time.Now()) })
	p := segments[max(first, 0)]
	if wallclock.IsFuture(time.UnixMilli(p.since), time.Now()) {
		return time.UnixMilli(p.earliest)
	}
	return time.UnixMilli(p.since)
}

// startsAtOrigin reports whether the history reaches back to the journal's first change.
func (v *view) startsAtOrigin() bool {
	if len(v.files) > 0 {
		return v.files[0].after == 0
	}
	return len(v.pending) > 0 && v.pending[0].after == 0
}

// advance moves l past a block, and returns the gap before that block, if any; see "Gaps" in doc.go.
func (l *position) advance(head *messages.HistoryHead) (Gap, bool) {
	before := *l
	reason, _ := splitGap(head.Gap)
	*l = position{upTo: head.UpTo, until: head.Until, known: true}
	switch {
	case !before.known || reason == "" && head.After <= before.upTo:
		return Gap{}, false
	case head.After <= before.upTo: // each object's changes were merged into one
		return Gap{Since: time.UnixMilli(head.Since), Until: time.UnixMilli(head.Until), Reason: reason, after: head.After, upTo: head.After}, true
	}
	reason = cmp.Or(reason, "a history file is damaged")
	return Gap{Since: time.UnixMilli(before.until), Until: time.UnixMilli(head.Since), Reason: reason, after: before.upTo, upTo: head.After}, true
}

// position is the end of the last block that was read.
type position struct {
	upTo  uint64
	until int64
	known bool
}

// gaps returns the gaps that end after since and can affect the selected objects, oldest first.
func (v *view) gaps(which Select, since time.Time) (all []Gap) {
	var at position
	for i := range v.files {
		if i+1 < len(v.files) && v.files[i+1].since < since.UnixMilli() {
			at = position{}
			continue
		}
		for head, err := range v.files[i].heads() {
			if err != nil {
				break // the next readable block reveals the gap
			}
			if g, ok := at.advance(head); ok && g.Until.After(since) {
				all = append(all, g)
			}
			if head.Until > since.UnixMilli() {
				all = withEvictions(all, head, which)
			}
		}
	}
	for _, b := range v.pending {
		if g, ok := at.advance(&messages.HistoryHead{After: b.after, Since: b.since, UpTo: b.upTo, Until: b.until, Gap: b.gap}); ok && g.Until.After(since) {
			all = append(all, g)
		}
	}
	return all
}

// heads yields the head of each block, up to the first error.
func (f *file) heads() iter.Seq2[*messages.HistoryHead, error] {
	return func(yield func(*messages.HistoryHead, error) bool) {
		r, err := f.open()
		if err != nil {
			yield(nil, err)
			return
		}
		defer r.Close()
		b := blockReader{r: r, fileEnd: f.size}
		for {
			head, err := b.next()
			if errors.Is(err, io.EOF) {
				return
			}
			if !yield(head, err) || err != nil {
				return
			}
		}
	}
}

// changes yields the file's changes of the selected objects in order. It stops at a damaged block.
func (f *file) changes(which Select) iter.Seq2[*Change, error] {
	return func(yield func(*Change, error) bool) {
		r, err := f.open()
		if err != nil {
			if !errors.Is(err, fs.ErrNotExist) { // otherwise it was pruned in the meantime
				yield(nil, err)
			}
			return
		}
		defer r.Close()
		b := blockReader{r: r, fileEnd: f.size}
		mark, marked := which.indexHash()
		present := map[api.Key]*Object{}
		for {
			head, err := b.next()
			if errors.Is(err, io.EOF) || errors.Is(err, errTruncated) { // the next file's first block reveals the gap
				return
			}
			if err != nil {
				yield(nil, err)
				return
			}
			if marked {
				if _, has := slices.BinarySearch(head.Marks, mark); !has {
					continue
				}
			}
			block, err := b.read()
			if err != nil {
				yield(nil, err)
				return
			}
			if !unpack(head, block, which, present, yield) {
				return
			}
		}
	}
}

// unpack yields the changes in a block. present holds each object's previous version, to which deltas apply,
// and is updated. It returns false if the iteration must stop.
func unpack(head *messages.HistoryHead, block *messages.HistoryBlock, which Select, present map[api.Key]*Object, yield func(*Change, error) bool) bool {
	// Each record stores its version and time as differences from the previous record's.
	version, at := head.After, head.Since
	for _, r := range block.Records {
		version += uint64(r.Version)
		at += r.Time
		k := block.Keys[r.Key]
		key := api.Key{Resource: k.Resource, Namespace: k.Namespace, Name: k.Name}
		if !which.matches(key) {
			continue
		}
		c := &Change{Key: key, Version: version, Time: time.UnixMilli(at), Several: r.Several, Old: present[key]}
		if r.Author > 0 { // counted from 1; 0 means unknown
			c.Author = new(command.AuthorOf(block.Authors[r.Author-1]))
		}
		if r.First { // the object's first record in the file includes its old value
			c.Old = nil
			if r.Old != nil {
				c.Old = &Object{key, r.OldVersion, r.Old}
			}
		}
		if !r.Deleted {
			var old []byte
			if c.Old != nil {
				old = c.Old.Value
			}
			if uint64(r.Head)+uint64(r.Tail) > uint64(len(old)) {
				yield(nil, fmt.Errorf("%w: a change does not match the previous version", errDamaged))
				return false
			}
			// The delta reuses the first Head and the last Tail bytes of the old value.
			c.New = &Object{key, version, slices.Concat(old[:r.Head], r.New, old[len(old)-int(r.Tail):])}
		}
		if c.New == nil {
			delete(present, key)
		} else {
			present[key] = c.New
		}
		if !yield(c, nil) {
			return false
		}
	}
	return true
}

// unwritten yields the changes that are not yet in a file.
func (v *view) unwritten(which Select) iter.Seq2[*Change, error] {
	return func(yield func(*Change, error) bool) {
		for _, b := range v.pending {
			for _, c := range b.changes {
				stored := cmp.Or(c.New, c.Old)
				if !which.matches(stored.Key) {
					continue
				}
				change := &Change{Key: stored.Key, Version: c.Seq, Time: time.UnixMilli(millis(c.Time)), Several: b.merged, Old: v.object(c.Old), New: v.object(c.New)}
				if a, known := c.Author(); known {
					change.Author = &a
				}
				if !yield(change, nil) {
					return
				}
			}
		}
	}
}

// object converts a journal record, and redacts it if it is a Secret.
func (v *view) object(r *journal.Record) *Object {
	if r == nil {
		return nil
	}
	value, _ := v.redactor.value(r) // an unreadable object keeps only its key
	return &Object{r.Key, r.Seq, value}
}

// currentRecords yields the current versions of the selected objects.
func (v *view) currentRecords(which Select) iter.Seq[*journal.Record] {
	switch {
	case which.Resource == "":
		return v.state.All()
	case which.Name == "":
		return slices.Values(v.state.List(which.Resource, which.Namespace))
	}
	r, ok := v.state.Get(api.Key(which))
	if !ok {
		return slices.Values([]*journal.Record(nil))
	}
	return slices.Values([]*journal.Record{r})
}

// segment is one file, or all unwritten changes.
type segment struct {
	after           uint64 // the version that precedes it
	since           int64  // the time of that version
	earliest, until int64  // bounds of the times of its changes
	changes         func(Select) iter.Seq2[*Change, error]
}

// segments returns all segments, oldest first.
func (v *view) segments() (all []segment) {
	for i := range v.files {
		f := &v.files[i]
		all = append(all, segment{f.after, f.since, f.earliest, f.until, f.changes})
	}
	if len(v.pending) > 0 {
		first := v.pending[0]
		p := segment{after: first.after, since: first.since, earliest: first.since, until: first.since, changes: v.unwritten}
		for _, b := range v.pending {
			for _, c := range b.changes {
				p.earliest = min(p.earliest, millis(c.Time))
				p.until = max(p.until, millis(c.Time))
			}
		}
		all = append(all, p)
	}
	return all
}

// asGap returns a gap that covers p, for an error in reading p.
func (p segment) asGap(err error) Gap {
	return Gap{Since: time.UnixMilli(p.since), Until: time.UnixMilli(p.until), Reason: err.Error()}
}
