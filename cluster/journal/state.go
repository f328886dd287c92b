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

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// Retention limits of a State.
const (
	// PastLimit is the number of changes in each resource's watch history.
	PastLimit = 10_000
	// PastBytes limits the superseded values in each resource's watch history. Older changes are compacted.
	PastBytes = 64 << 20
	// CommandAge is how long, in entry time, a command and its result are kept.
	CommandAge = 10 * time.Minute
	// CommandLimit is the maximum number of commands kept. The oldest are evicted first.
	CommandLimit = 200_000

	// decodedOldLimit is how many recent changes per resource keep their old object decoded. Watchers that
	// keep up read no older changes.
	decodedOldLimit = 256
	// decodedOldBytes limits those objects by their stored size. A rollout rewrites a large EndpointSlice for each pod.
	decodedOldBytes = 256 << 10
	// decodedNewLimit is decodedOldLimit for new objects. By then every watcher has seen them.
	decodedNewLimit = 2048

	// maxSkew is how far an entry's time may lag an earlier entry's and still count as clock skew; its changes
	// then get the higher timestamp. Beyond that, the leader's clock is or was wrong.
	maxSkew = time.Minute

	// incarnationSeqBump is added to the sequence number with each new incarnation, like etcd's
	// --bump-revision. It exceeds any number that lost entries may have used.
	incarnationSeqBump = 1_000_000_000
)

// State is the replicated state machine: the objects, their indexes, each resource's watch history,
// and the results of recent commands. It is immutable; Apply returns a new State. The same entries
// produce the same State on every server, except for how far back its watch history reaches ([Hub.Compact])
// and how soon it frees expired commands ([Hub.ExpireCommands]).
type State struct {
	decode        Decoder
	incarnation   uint64
	term          uint64 // of the last entry
	seq           uint64
	maxEntryTime  int64         // the highest time of any entry; commands expire by it
	clockSetBack  int64         // how far the last entry's time was before that, if more than maxSkew
	objects       tree[*Record] // by objectKey
	index         tree[*Record] // by indexKey
	labelIndex    labelIndex
	counts        map[string]int // of objects, by resource
	objectBytes   int64          // upper bound of the objects' size in a snapshot
	objectSum     uint64         // sum of their checksums
	histories     historySet
	commands      tree[*commandResult]  // the results of recent write requests, by ID
	commandsByAge queue[*commandResult] // oldest first
	restoreParts  []*Restore            // chunks of a restore in progress
	kindCache     *customKinds
}

// watchHistory holds one resource's changes after compactedSeq.
type watchHistory struct {
	resource     string
	compactedSeq uint64
	changes      queue[Changed]
	bytes        int // of the values that the changes replaced
}

type commandResult struct {
	id     string
	result []byte
	time   int64
}

// NewState returns an empty state.
func NewState(decode Decoder) *State {
	return &State{
		decode:      decode,
		incarnation: 1,
		objects:     newTree[*Record](),
		index:       newTree[*Record](),
		labelIndex:  newLabelIndex(),
		counts:      map[string]int{},
		histories:   newHistorySet(),
		commands:    newTree[*commandResult](),
		kindCache:   &customKinds{},
	}
}

// Incarnation increases with each snapshot restore and each recovery from quorum loss.
func (s *State) Incarnation() uint64 { return s.incarnation }

// Epoch returns the current incarnation and the last applied entry's term, which is initially 0.
func (s *State) Epoch() Epoch { return Epoch{s.incarnation, s.term} }

// Seq returns the sequence number of the last change.
func (s *State) Seq() uint64 { return s.seq }

// Time returns the last entry's time in Unix nanoseconds. It decreases if the leader's clock is set back.
func (s *State) Time() int64 { return s.maxEntryTime - s.clockSetBack }

// advanceTime applies an entry's time, which is 0 if unknown. s.maxEntryTime never decreases, because
// replicas of all versions must remember the same commands.
func (s *State) advanceTime(t int64) {
	s.maxEntryTime = max(s.maxEntryTime, t)
	s.clockSetBack = 0
	if t != 0 && s.maxEntryTime-t > int64(maxSkew) {
		s.clockSetBack = s.maxEntryTime - t
	}
}

// All yields every object, sorted by key.
func (s *State) All() iter.Seq[*Record] { return open(s.objects).values("") }

// Remembered returns the sequence number after which the history has every change, with its timestamp.
func (s *State) Remembered() (from uint64) {
	for history := range s.histories.all {
		from = max(from, history.compactedSeq)
		for i := history.changes.length - 1; i >= 0 && history.changes.at(i).Seq > from; i-- {
			if history.changes.at(i).Time == 0 { // written by an older agent
				from = history.changes.at(i).Seq
			}
		}
	}
	return from
}

// Len returns the number of objects.
func (s *State) Len() int { return open(s.objects).len() }

// Get returns one object.
func (s *State) Get(k api.Key) (*Record, bool) {
	return open(s.objects).get(objectKey(k))
}

// List returns a resource's objects in namespace, or in all namespaces if it is empty, sorted by key.
func (s *State) List(resource, namespace string) []*Record {
	prefix := resource + keySep
	if namespace != "" {
		prefix += namespace + keySep
	}
	return slices.Collect(open(s.objects).values(prefix))
}

// Index returns a resource's objects whose Change.Index contains term, sorted by key.
func (s *State) Index(term, resource string) []*Record {
	return slices.Collect(open(s.index).values(term + keySep + resource + keySep))
}

// Command returns the result of a recently executed command.
func (s *State) Command(id string) (result []byte, ok bool) {
	c, ok := open(s.commands).get(id)
	if !ok {
		return nil, false
	}
	return c.result, true
}

// Apply returns the state after e, which was logged in the given Raft term. It retains e's values, so
// the caller must not modify them. An error wraps ErrRefused, and s remains current.
func (s *State) Apply(term uint64, e Entry) (*State, error) {
	if current := (Epoch{s.incarnation, term}); e.Epoch != current {
		return nil, fmt.Errorf("%w: entry has epoch %d.%d, but the current epoch is %d.%d",
			ErrRefused, e.Epoch.Incarnation, e.Epoch.Term, current.Incarnation, current.Term)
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
	next.term = term
	next.restoreParts = nil
	next.advanceTime(e.Time)
	next.applyChanges(e.Changes)
	next.applyCommands(e.Commands)
	return &next, nil
}

// restore buffers one chunk of a snapshot. For the last chunk it returns the restored state.
func (s *State) restore(e Entry) (*State, error) {
	part := e.Restore
	staged := s.restoreParts
	if part.Part == 0 {
		staged = nil
	}
	otherRestore := len(staged) > 0 && staged[0].ID != part.ID
	if part.Part != len(staged) || otherRestore {
		return nil, fmt.Errorf("%w: part %d of restore %q is out of sequence", ErrRefused, part.Part, part.ID)
	}
	staged = append(slices.Clone(staged), part)
	if !part.Last {
		next := *s
		next.term = e.Epoch.Term
		next.restoreParts = staged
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
	next := saved.supersede(s)
	next.term = e.Epoch.Term
	next.advanceTime(e.Time)
	return next, nil
}

// WithoutPast returns s with all watch history compacted, for a smaller snapshot on a full disk.
// Watchers that need older changes must relist.
func (s *State) WithoutPast() *State {
	next := *s
	var compacted []watchHistory
	for history := range s.histories.all {
		compacted = append(compacted, watchHistory{resource: history.resource, compactedSeq: history.lastSeq()})
	}
	next.histories = newHistorySet().with(compacted...)
	return &next
}

// Raised returns s in the next incarnation. The sequence number jumps ahead so that none is reused,
// and all watchers get [ErrGone].
func (s *State) Raised() *State { return s.supersede(s) }

// RaisedAbove is Raised for a state that replaces a lost one, of which only the
// incarnation and the sequence number are known.
func (s *State) RaisedAbove(incarnation, seq uint64) *State {
	lost := *s
	lost.incarnation, lost.seq = incarnation, seq
	return s.supersede(&lost)
}

// Amended returns s with changes applied outside the log.
func (s *State) Amended(changes []Change) (*State, error) {
	return s.Apply(s.term, Entry{Epoch: s.Epoch(), Base: s.seq, Changes: changes})
}

// supersede returns s with an incarnation and sequence number above both its own and those of before.
// It compacts the history of every resource of either state, so that existing watchers relist.
func (s *State) supersede(before *State) *State {
	next := *s
	next.incarnation = max(s.incarnation, before.incarnation) + 1
	next.seq = max(s.seq, before.seq) + incarnationSeqBump
	next.maxEntryTime = max(s.maxEntryTime, before.maxEntryTime)
	next.restoreParts = nil
	var compacted []watchHistory
	for _, state := range []*State{s, before} {
		for history := range state.histories.all {
			compacted = append(compacted, watchHistory{resource: history.resource, compactedSeq: next.seq})
		}
	}
	next.histories = newHistorySet().with(compacted...)
	return &next
}

// Check rejects a change whose key or index terms cannot be stored unambiguously in the trees. One
// such change invalidates its whole entry.
func Check(c Change) error {
	if c.Key.Resource == "" || c.Key.Name == "" {
		return fmt.Errorf("%w: change has an incomplete key %q", ErrRefused, c.Key)
	}
	for _, part := range append([]string{c.Key.Resource, c.Key.Namespace, c.Key.Name}, c.Index...) {
		if strings.Contains(part, keySep) {
			return fmt.Errorf("%w: zero byte in %.60q", ErrRefused, part)
		}
	}
	return nil
}

func (s *State) applyChanges(changes []Change) {
	if len(changes) == 0 {
		return
	}
	txn := s.beginWrite()
	txn.time = s.Time()
	for _, c := range changes {
		s.seq++ // also for deleting a missing object, so that the proposer can predict the numbers
		txn.put(c, s.seq, s.seq)
	}
	txn.commit()
}

// writeTxn modifies the objects of a State that has not been published yet.
type writeTxn struct {
	state          *State
	objects, index tree[*Record]
	labelIndex     labelIndex
	events         map[string][]Changed // by resource
	time           int64                // timestamp of all events; 0 if unknown

	lastAuthor *command.Author // the value that is interned in author
	author     unique.Handle[command.Author]
}

func (s *State) beginWrite() *writeTxn {
	return &writeTxn{state: s, objects: open(s.objects).copy(), index: open(s.index).copy(), labelIndex: s.labelIndex.copy(), events: make(map[string][]Changed)}
}

// put applies c. at is the watch event's sequence number and seq the object's resourceVersion; they
// differ only in a partial replica.
func (txn *writeTxn) put(c Change, at, seq uint64) {
	key := objectKey(c.Key)
	old, _ := open(txn.objects).get(key)
	var oldValue []byte
	if old != nil {
		oldValue = old.Value
		for _, term := range old.Index {
			open(txn.index).delete(indexKey(term, key))
		}
	}
	txn.labelIndex.update(c.Key, oldValue, c.Value)
	if c.Value == nil {
		if old != nil {
			open(txn.objects).delete(key)
			txn.events[c.Key.Resource] = append(txn.events[c.Key.Resource], txn.newEvent(c, at, old, nil))
		}
		return
	}
	record := &Record{Key: internKey(c.Key, old), Seq: seq, Value: c.Value, Index: c.Index, decode: txn.state.decode}
	open(txn.objects).set(key, record)
	for _, term := range record.Index {
		open(txn.index).set(indexKey(term, key), record)
	}
	txn.events[c.Key.Resource] = append(txn.events[c.Key.Resource], txn.newEvent(c, at, old, record))
}

func (txn *writeTxn) newEvent(c Change, at uint64, old, record *Record) Changed {
	if c.Author != txn.lastAuthor { // one command's changes share it
		txn.lastAuthor = c.Author
		txn.author = unique.Handle[command.Author]{}
		if c.Author != nil {
			txn.author = unique.Make(*c.Author)
		}
	}
	return Changed{Seq: at, Old: old, New: record, Time: txn.time, author: txn.author}
}

func (txn *writeTxn) commit() {
	s := txn.state
	s.objects = txn.objects
	s.index = txn.index
	s.labelIndex = txn.labelIndex
	s.updateTotals(txn.events)
	updated := make([]watchHistory, 0, 8) // stays on the stack for most entries
	for resource, changed := range txn.events {
		history, ok := s.histories.get(resource)
		crdMissing := api.IsCustom(resource) && !s.hasCRD(resource) // the kind is then derived from the objects
		if resource == api.Definitions || crdMissing {
			s.kindCache = &customKinds{}
		}
		if !ok {
			history.resource = strings.Clone(resource)
		}
		updated = append(updated, history.append(changed))
	}
	s.histories = s.histories.with(updated...)
}

// append returns the history with changed added and its oldest changes compacted to fit the limits.
func (h watchHistory) append(changed []Changed) watchHistory {
	before, wasDecodedFrom := h.changes.length, h.firstDecodedOld()
	h.changes = push(h.changes, changed)
	// Free the decoded objects that have just moved past their limits.
	for i, end := wasDecodedFrom, h.firstDecodedOld(); i < end; i++ {
		if old := h.changes.at(i).Old; old != nil {
			old.evictDecoded()
		}
	}
	for i := max(0, before-decodedNewLimit); i < h.changes.length-decodedNewLimit; i++ {
		if record := h.changes.at(i).New; record != nil {
			record.evictDecoded()
		}
	}
	for _, c := range changed {
		h.bytes += c.retainedBytes()
	}
	return h.trimmed(h.changes.length, PastLimit, PastBytes)
}

// firstDecodedOld returns the index of the oldest change that may keep its old object decoded.
func (h watchHistory) firstDecodedOld() int {
	first, limit := h.changes.length, max(0, h.changes.length-decodedOldLimit)
	for size := 0; first > limit && size < decodedOldBytes; first-- {
		size += h.changes.at(first - 1).retainedBytes()
	}
	return first
}

// lastSeq returns the sequence number of the last change, even if it was compacted.
func (h watchHistory) lastSeq() uint64 {
	if h.changes.length == 0 {
		return h.compactedSeq
	}
	return h.changes.at(h.changes.length - 1).Seq
}

// indexAfter returns the position of the first change after seq.
func (h watchHistory) indexAfter(seq uint64) int {
	low, high := 0, h.changes.length
	for low < high {
		if middle := (low + high) / 2; h.changes.at(middle).Seq > seq {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return low
}

// Last returns the sequence number of a resource's last change, or 0 if there was none.
func (s *State) Last(resource string) uint64 {
	history, _ := s.histories.get(resource)
	return history.lastSeq()
}

// applyCommands records the results of executed commands, and evicts those beyond CommandAge or
// CommandLimit.
func (s *State) applyCommands(done []Command) {
	commands := open(s.commands).copy()
	if len(done) > 0 {
		added := make([]*commandResult, len(done))
		for i, c := range done {
			added[i] = &commandResult{c.ID, c.Result, s.maxEntryTime}
			open(commands).set(c.ID, added[i])
		}
		s.commandsByAge = push(s.commandsByAge, added)
	}
	s.commands = commands
	overLimit := s.commandsByAge.length - CommandLimit
	s.dropCommands(max(overLimit, s.commandsBefore(s.maxEntryTime-int64(CommandAge))))
}

// commandsBefore returns the number of commands that were recorded before the entry time t.
func (s *State) commandsBefore(t int64) (n int) {
	for n < s.commandsByAge.length && s.commandsByAge.at(n).time < t {
		n++
	}
	return n
}

// dropCommands forgets the n oldest commands. s.commands must be an unshared copy.
func (s *State) dropCommands(n int) {
	if n == 0 {
		return
	}
	for i := range n {
		oldest := s.commandsByAge.at(i)
		if kept, _ := open(s.commands).get(oldest.id); kept == oldest { // otherwise the ID was recorded again later
			open(s.commands).delete(oldest.id)
		}
	}
	s.commandsByAge = drop(s.commandsByAge, n)
}

// The trees are keyed by strings joined with a byte that sorts before all
// others, so that their order is the order of keys.
const (
	keySep      = "\x00"
	afterKeySep = "\x01"
)

func objectKey(k api.Key) string { return k.Resource + keySep + k.Namespace + keySep + k.Name }

func indexKey(term, object string) string { return term + keySep + object }

// internKey deduplicates the strings that many keys share.
func internKey(k api.Key, old *Record) api.Key {
	if old != nil {
		return old.Key
	}
	return api.Key{
		Resource:  unique.Make(k.Resource).Value(),
		Namespace: unique.Make(k.Namespace).Value(),
		Name:      k.Name,
	}
}
