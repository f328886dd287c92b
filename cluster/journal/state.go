package journal

import (
	"bytes"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"time"
	"unique"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// What a State remembers.
const (
	// PastLimit is how many changes of each resource can be watched again.
	PastLimit = 10_000
	// PastBytes is how much of each resource is kept for that alone: the values
	// that those changes replaced. Older changes are forgotten past it.
	PastBytes = 64 << 20
	// CommandAge is how long, in entry time, a command and its result are kept.
	CommandAge = 10 * time.Minute
	// CommandLimit is how many commands are kept at most; the oldest go first.
	CommandLimit = 200_000

	// warm is how many changes of each resource keep the decoded object that
	// they replaced: watchers that keep up read no older ones.
	warm = 256
	// fresh is how many keep the one that they made: all who follow changes have seen it then.
	fresh = 2048

	// maxSkew is how far an entry's time can be behind an earlier entry's without dating its changes
	// back. Beyond that, the leader's clock is or was wrong.
	maxSkew = time.Minute

	// raise is how far the sequence moves on with the incarnation: further than
	// anything that may have been numbered and is not known here.
	raise = 1_000_000_000
)

// State is everything that the log says: the objects, their indexes, the past
// of each resource, and the commands that were carried out. It never changes;
// Apply returns the next one. The same entries make the same State on every
// server.
type State struct {
	decode      Decoder
	incarnation uint64
	term        uint64 // of the last entry
	seq         uint64
	time        int64 // the highest time of any entry; commands expire by it
	setBack     int64 // how far the last entry's time was before that, if more than maxSkew
	objects     tree[*Record]
	terms       tree[*Record]
	selection   selection
	counts      map[string]int     // of objects, by resource
	bytes       int64              // that they take in a snapshot, at most
	objectSum   uint64             // sum of their checksums
	pasts       *iradix.Tree[past] // by resource
	commands    tree[*remembered]
	expiry      queue[*remembered] // oldest first
	staged      []*Restore         // the parts so far of a state that is to replace this one
	customs     *customs
}

// past is what happened to one resource. Changes up to floor are forgotten.
type past struct {
	resource string
	floor    uint64
	changes  queue[Changed]
	bytes    int // of the values that the changes replaced
}

type remembered struct {
	id     string
	result []byte
	time   int64
}

// NewState returns the state before the first entry.
func NewState(decode Decoder) *State {
	return &State{
		decode:      decode,
		incarnation: 1,
		objects:     newTree[*Record](),
		terms:       newTree[*Record](),
		selection:   newSelection(),
		counts:      map[string]int{},
		pasts:       iradix.New[past](),
		commands:    newTree[*remembered](),
		customs:     &customs{},
	}
}

// Incarnation is raised by restore and by recovery from a lost quorum.
func (s *State) Incarnation() uint64 { return s.incarnation }

// Epoch is that of the last entry that was applied, in the present incarnation.
// Its term is 0 before the first entry.
func (s *State) Epoch() Epoch { return Epoch{s.incarnation, s.term} }

// Seq is the number of the last change.
func (s *State) Seq() uint64 { return s.seq }

// Time is that of the last entry, in Unix nanoseconds. It decreases when the leader's clock is set back.
func (s *State) Time() int64 { return s.time - s.setBack }

// advanceTime applies an entry's time, which is 0 if unknown. s.time never decreases, because
// replicas of all versions must remember the same commands.
func (s *State) advanceTime(t int64) {
	s.time, s.setBack = max(s.time, t), 0
	if t != 0 && s.time-t > int64(maxSkew) {
		s.setBack = s.time - t
	}
}

// All are the objects, sorted by key.
func (s *State) All() iter.Seq[*Record] { return s.objects.below("") }

// Remembered is the number past which all changes are remembered, with their times.
func (s *State) Remembered() (from uint64) {
	s.pasts.Root().Walk(func(_ []byte, p past) bool {
		from = max(from, p.floor)
		for i := p.changes.length - 1; i >= 0 && p.changes.at(i).Seq > from; i-- {
			if p.changes.at(i).Time == 0 { // of an older agent
				from = p.changes.at(i).Seq
			}
		}
		return false
	})
	return from
}

// Len is how many objects there are.
func (s *State) Len() int { return s.objects.items.Len() }

// Get returns one object.
func (s *State) Get(k api.Key) (*Record, bool) {
	return s.objects.get(objectKey(k))
}

// List returns the objects of a resource, sorted by key: those of one
// namespace, or all if namespace is empty.
func (s *State) List(resource, namespace string) []*Record {
	prefix := resource + sep
	if namespace != "" {
		prefix += namespace + sep
	}
	return slices.Collect(s.objects.below(prefix))
}

// Index returns the objects of a resource that were stored with the index
// term, sorted by key.
func (s *State) Index(term, resource string) []*Record {
	return slices.Collect(s.terms.below(term + sep + resource + sep))
}

// Command returns the result of a command that was carried out.
func (s *State) Command(id string) (result []byte, ok bool) {
	c, ok := s.commands.get(id)
	if !ok {
		return nil, false
	}
	return c.result, true
}

// Apply returns the state after e, which stands in the log under term. It
// keeps the values of e: nothing may change them afterwards. An error wraps
// ErrRefused; s stands then.
func (s *State) Apply(term uint64, e Entry) (*State, error) {
	if own := (Epoch{s.incarnation, term}); e.Epoch != own {
		return nil, fmt.Errorf("%w: entry has epoch %d.%d, but the current epoch is %d.%d",
			ErrRefused, e.Epoch.Incarnation, e.Epoch.Term, own.Incarnation, own.Term)
	}
	if e.Base != s.seq {
		return nil, fmt.Errorf("%w: entry is based on change %d, but the last change is %d", ErrRefused, e.Base, s.seq)
	}
	if e.Restore != nil {
		return s.restore(e)
	}
	for _, c := range e.Changes {
		if err := Check(c); err != nil {
			return nil, err
		}
	}
	next := *s
	next.term, next.staged = term, nil
	next.advanceTime(e.Time)
	next.applyChanges(e.Changes)
	next.applyCommands(e.Commands)
	return &next, nil
}

// restore takes one part of another state, and with the last one becomes it.
func (s *State) restore(e Entry) (*State, error) {
	part, staged := e.Restore, s.staged
	if part.Part == 0 {
		staged = nil
	}
	if part.Part != len(staged) || part.Part > 0 && staged[0].ID != part.ID {
		return nil, fmt.Errorf("%w: part %d of restore %q is out of sequence", ErrRefused, part.Part, part.ID)
	}
	staged = append(slices.Clone(staged), part)
	if !part.Last {
		next := *s
		next.term, next.staged = e.Epoch.Term, staged
		return &next, nil
	}
	parts := make([]io.Reader, len(staged))
	for i, p := range staged {
		parts[i] = bytes.NewReader(p.Data)
	}
	saved, err := DecodeState(io.MultiReader(parts...), s.decode)
	if err != nil {
		return nil, fmt.Errorf("%w: restore %q: %w", ErrRefused, part.ID, err)
	}
	next := saved.above(s)
	next.term = e.Epoch.Term
	next.advanceTime(e.Time)
	return next, nil
}

// WithoutPast is s for a disk that has room for no more: whoever asks it for
// older changes has to list again.
func (s *State) WithoutPast() *State {
	next := *s
	pasts := iradix.New[past]().Txn()
	s.pasts.Root().Walk(func(resource []byte, p past) bool {
		pasts.Insert(resource, past{resource: p.resource, floor: p.last()})
		return false
	})
	next.pasts = pasts.CommitOnly()
	return &next
}

// Raised is s in the next incarnation. No number up to there is given again,
// and whoever watches is told that what it saw is gone.
func (s *State) Raised() *State { return s.above(s) }

// RaisedAbove is Raised for a state that replaces a lost one, of which only the
// incarnation and the sequence number are known.
func (s *State) RaisedAbove(incarnation, seq uint64) *State {
	lost := *s
	lost.incarnation, lost.seq = incarnation, seq
	return s.above(&lost)
}

// Amended returns s with changes that stand in no log.
func (s *State) Amended(changes []Change) (*State, error) {
	return s.Apply(s.term, Entry{Epoch: s.Epoch(), Base: s.seq, Changes: changes})
}

// above is s in an incarnation above both its own and that of before, whose
// watchers go on with it.
func (s *State) above(before *State) *State {
	next := *s
	next.incarnation = max(s.incarnation, before.incarnation) + 1
	next.seq = max(s.seq, before.seq) + raise
	next.time = max(s.time, before.time)
	next.staged = nil
	pasts := iradix.New[past]().Txn()
	forget := func(resource string) {
		pasts.Insert([]byte(resource), past{resource: strings.Clone(resource), floor: next.seq})
	}
	for _, state := range []*State{s, before} {
		state.pasts.Root().Walk(func(resource []byte, _ past) bool {
			forget(string(resource))
			return false
		})
	}
	next.pasts = pasts.CommitOnly()
	return &next
}

// Check refuses what would not come back from the trees as it went in. An entry
// with such a change is refused as a whole.
func Check(c Change) error {
	if c.Key.Resource == "" || c.Key.Name == "" {
		return fmt.Errorf("%w: change has an incomplete key %q", ErrRefused, c.Key)
	}
	for _, part := range append([]string{c.Key.Resource, c.Key.Namespace, c.Key.Name}, c.Index...) {
		if strings.Contains(part, sep) {
			return fmt.Errorf("%w: zero byte in %.60q", ErrRefused, part)
		}
	}
	return nil
}

func (s *State) applyChanges(changes []Change) {
	if len(changes) == 0 {
		return
	}
	e := s.edit()
	e.time = s.Time()
	for _, c := range changes {
		s.seq++ // a deletion of what is not there takes a number all the same, so that the proposer can count
		e.put(c, s.seq, s.seq)
	}
	e.done()
}

// edit changes the objects of a state that nobody else sees yet.
type edit struct {
	state          *State
	objects, terms tree[*Record]
	selection      selection
	happened       map[string][]Changed // by resource
	time           int64                // of all of them; 0: not known

	last   *command.Author // whom author stands for
	author unique.Handle[command.Author]
}

func (s *State) edit() *edit {
	return &edit{state: s, objects: s.objects.copy(), terms: s.terms.copy(), selection: s.selection.copy(), happened: make(map[string][]Changed)}
}

// put carries out c as the change number at; seq is what the record that it
// makes is known by.
func (e *edit) put(c Change, at, seq uint64) {
	key := objectKey(c.Key)
	old, _ := e.objects.get(key)
	var was []byte
	if old != nil {
		was = old.Value
		for _, term := range old.Index {
			e.terms.delete(termKey(term, key))
		}
	}
	e.selection.put(c.Key, was, c.Value)
	if c.Value == nil {
		if old != nil {
			e.objects.delete(key)
			e.happened[c.Key.Resource] = append(e.happened[c.Key.Resource], e.changed(c, at, old, nil))
		}
		return
	}
	made := &Record{Key: canonical(c.Key, old), Seq: seq, Value: c.Value, Index: c.Index, decode: e.state.decode}
	e.objects.set(key, made)
	for _, term := range made.Index {
		e.terms.set(termKey(term, key), made)
	}
	e.happened[c.Key.Resource] = append(e.happened[c.Key.Resource], e.changed(c, at, old, made))
}

func (e *edit) changed(c Change, at uint64, old, made *Record) Changed {
	if c.Author != e.last { // one command's changes share it
		e.last, e.author = c.Author, unique.Handle[command.Author]{}
		if c.Author != nil {
			e.author = unique.Make(*c.Author)
		}
	}
	return Changed{Seq: at, Old: old, New: made, Time: e.time, author: e.author}
}

func (e *edit) done() {
	s := e.state
	s.objects, s.terms, s.selection = e.objects, e.terms, e.selection
	s.count(e.happened)
	pasts := s.pasts.Txn()
	for resource, changed := range e.happened {
		p, ok := pasts.Get([]byte(resource))
		if resource == api.Definitions || api.IsCustom(resource) && !s.defines(resource) {
			s.customs = &customs{}
		}
		if !ok {
			p.resource = strings.Clone(resource)
		}
		pasts.Insert([]byte(resource), p.with(changed))
	}
	s.pasts = pasts.CommitOnly()
}

// with returns p after changed happened.
func (p past) with(changed []Changed) past {
	before := p.changes.length
	p.changes = p.changes.push(changed)
	for i := max(0, before-warm); i < p.changes.length-warm; i++ {
		if old := p.changes.at(i).Old; old != nil {
			old.forget()
		}
	}
	for i := max(0, before-fresh); i < p.changes.length-fresh; i++ {
		if made := p.changes.at(i).New; made != nil {
			made.forget()
		}
	}
	for _, c := range changed {
		p.bytes += c.replaced()
	}
	gone := 0
	for p.changes.length-gone > PastLimit || p.bytes > PastBytes {
		oldest := p.changes.at(gone)
		p.bytes -= oldest.replaced()
		p.floor = oldest.Seq
		gone++
	}
	if gone > 0 {
		p.changes = p.changes.drop(gone)
	}
	return p
}

// last is the number of the last change, whether or not it is remembered.
func (p past) last() uint64 {
	if p.changes.length == 0 {
		return p.floor
	}
	return p.changes.at(p.changes.length - 1).Seq
}

// after is the position of the first change past seq.
func (p past) after(seq uint64) int {
	low, high := 0, p.changes.length
	for low < high {
		if middle := (low + high) / 2; p.changes.at(middle).Seq > seq {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return low
}

// Last is the number of the last change of a resource, 0 if there was none.
func (s *State) Last(resource string) uint64 {
	p, _ := s.pasts.Get([]byte(resource))
	return p.last()
}

func (s *State) applyCommands(done []Command) {
	commands := s.commands.copy()
	if len(done) > 0 {
		added := make([]*remembered, len(done))
		for i, c := range done {
			added[i] = &remembered{c.ID, c.Result, s.time}
			commands.set(c.ID, added[i])
		}
		s.expiry = s.expiry.push(added)
	}
	gone := 0
	for gone < s.expiry.length {
		oldest := s.expiry.at(gone)
		if s.expiry.length-gone <= CommandLimit && s.time-oldest.time <= int64(CommandAge) {
			break
		}
		if kept, _ := commands.get(oldest.id); kept == oldest {
			commands.delete(oldest.id)
		}
		gone++
	}
	if gone > 0 {
		s.expiry = s.expiry.drop(gone)
	}
	s.commands = commands
}

// The trees are keyed by strings joined with a byte that sorts before all
// others, so that their order is the order of keys.
const (
	sep      = "\x00"
	afterSep = "\x01"
)

func objectKey(k api.Key) string { return k.Resource + sep + k.Namespace + sep + k.Name }

func termKey(term, object string) string { return term + sep + object }

// canonical shares the strings that many keys have in common.
func canonical(k api.Key, old *Record) api.Key {
	if old != nil {
		return old.Key
	}
	return api.Key{
		Resource:  unique.Make(k.Resource).Value(),
		Namespace: unique.Make(k.Namespace).Value(),
		Name:      k.Name,
	}
}
