package journal

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
)

// Placed is a change of a partial replica: one of a machine that holds only
// what it may see.
type Placed struct {
	Change
	// At is the number of the change that brought the object here or took it away.
	At uint64
	// Seq is the number of the change that made the object what it is, its
	// resourceVersion. It is less than At if the object was there before this
	// machine might see it.
	Seq uint64
}

// Follow returns the state of a partial replica after changes, in the order of
// their numbers, that reach up to seq. What is held already as a change has it
// is no change. It keeps the values: nothing may change them afterwards. An
// error wraps ErrRefused; s stands then.
func (s *State) Follow(epoch Epoch, seq uint64, changes []Placed) (*State, error) {
	if seq < s.seq {
		return nil, fmt.Errorf("%w: update ends at change %d, but the replica is at %d", ErrRefused, seq, s.seq)
	}
	at := s.seq + 1
	for _, c := range changes {
		if c.At < at || c.At > seq {
			return nil, fmt.Errorf("%w: change %d of %s is out of order", ErrRefused, c.At, c.Key)
		}
		if err := c.check(c.At); err != nil {
			return nil, err
		}
		at = c.At
	}
	next := s.follows(epoch, seq)
	e := next.edit()
	for _, c := range changes {
		if old, ok := e.objects.get(objectKey(c.Key)); ok && c.same(old) {
			continue
		}
		e.put(c.Change, c.At, c.Seq)
	}
	e.done()
	return next, nil
}

// Replace returns the state of a partial replica that holds records, all as of
// seq, and nothing else. Watchers of s see the difference: an object that was
// set at its own number, one that came into view or left it at seq, and one that
// is another by its UID first as deleted. They get ErrGone if that is more than
// a state remembers. At is not looked at. An error wraps ErrRefused; s stands
// then. That is so as well for a difference at the seq of s, past which its
// watchers look.
func (s *State) Replace(epoch Epoch, seq uint64, records []Placed) (*State, error) {
	if seq < s.seq {
		return nil, fmt.Errorf("%w: snapshot is at change %d, but this node is already at %d", ErrRefused, seq, s.seq)
	}
	next := s.follows(epoch, seq)
	kept := make(map[string]struct{}, len(records))
	var changes []Placed
	for _, r := range records {
		if r.Value == nil {
			return nil, fmt.Errorf("%w: %s has no value", ErrRefused, r.Key)
		}
		if err := r.check(seq); err != nil {
			return nil, err
		}
		key := objectKey(r.Key)
		kept[key] = struct{}{}
		old, ok := s.objects.get(key)
		if ok && r.same(old) {
			continue
		}
		r.At = r.Seq
		if r.At <= s.seq {
			r.At = seq
		}
		if ok && reborn(old, r, s.decode) {
			changes = append(changes, Placed{Change: Change{Key: r.Key}, At: r.At})
		}
		changes = append(changes, r)
	}
	for old := range s.All() {
		if _, ok := kept[objectKey(old.Key)]; !ok {
			changes = append(changes, Placed{Change: Change{Key: old.Key}, At: seq})
		}
	}
	if seq == s.seq && len(changes) > 0 {
		return nil, fmt.Errorf("%w: snapshot at change %d differs from this node's state at the same change (%s)", ErrRefused, seq, changes[0].Key)
	}
	slices.SortStableFunc(changes, func(a, b Placed) int { return cmp.Compare(a.At, b.At) })
	e := next.edit()
	for _, c := range changes {
		e.put(c.Change, c.At, c.Seq)
	}
	e.done()
	return next, nil
}

func (s *State) follows(epoch Epoch, seq uint64) *State {
	next := *s
	next.incarnation, next.term = epoch.Incarnation, epoch.Term
	next.seq = seq
	return &next
}

func (p Placed) check(upTo uint64) error {
	if p.Value != nil && (p.Seq == 0 || p.Seq > upTo) {
		return fmt.Errorf("%w: %s has version %d, which is invalid at change %d", ErrRefused, p.Key, p.Seq, upTo)
	}
	return Check(p.Change)
}

func (p Placed) same(r *Record) bool {
	return p.Value != nil && r.Seq == p.Seq && bytes.Equal(r.Value, p.Value)
}

// reborn tells whether r is another object than the one of the same name that
// was there before. Who cannot read one of them learns it from the other.
func reborn(old *Record, r Placed, decode Decoder) bool {
	was, err := old.Object()
	if err != nil {
		return false
	}
	is, err := decode(r.Key, r.Value, r.Seq)
	return err == nil && was.GetUID() != is.GetUID()
}

// Since returns the changes of the resources past from, or of all if none is
// named, each once and in order. ErrGone: some are no longer remembered.
func (s *State) Since(from uint64, resources ...string) ([]Changed, error) {
	c := Cursor{resources: slices.Compact(slices.Sorted(slices.Values(resources))), upTo: from}
	return c.read(s, nil, int(^uint(0)>>1))
}
