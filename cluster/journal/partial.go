package journal

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"
)

// Placed is a change with explicit sequence numbers, for a partial replica: the subset of the cluster
// state that a worker node receives.
type Placed struct {
	Change
	// At is the sequence number at which the change takes effect in this replica.
	At uint64
	// Seq is the object's resourceVersion. It is less than At if the object existed before it became
	// visible to this node.
	Seq uint64
}

// Follow applies changes, sorted by At, to a partial replica and advances it to seq. It skips object
// versions that the replica already has. It retains the values, so the caller must not modify them. An
// error wraps ErrRefused, and s remains current.
func (s *State) Follow(epoch Epoch, seq uint64, changes []Placed) (*State, error) {
	if seq < s.seq {
		return nil, fmt.Errorf("%w: update ends at change %d, but the replica is at %d", ErrRefused, seq, s.seq)
	}
	at := s.seq + 1
	for _, c := range changes {
		if c.At < at || c.At > seq {
			return nil, fmt.Errorf("%w: change %d of %s is out of order", ErrRefused, c.At, c.Key)
		}
		if err := c.validate(c.At); err != nil {
			return nil, err
		}
		at = c.At
	}
	next := s.withPosition(epoch, seq)
	txn := next.beginWrite()
	for _, c := range changes {
		if old, ok := open(txn.objects).get(objectKey(c.Key)); ok && c.sameVersion(old) {
			continue
		}
		txn.put(c.Change, c.At, c.Seq)
	}
	txn.commit()
	return next, nil
}

// Replace returns a partial replica that holds exactly records as of seq, like an informer's relist.
// Their At is ignored. Watchers of s see the difference: a modified object at its resourceVersion, an
// object that entered or left the view at seq, and an object with a new UID as a deletion and a
// creation. They get ErrGone if the difference overflows the history.
//
// An error wraps ErrRefused, and s remains current. Any difference at seq == s.Seq() is an error,
// because watchers are already past that number.
func (s *State) Replace(epoch Epoch, seq uint64, records []Placed) (*State, error) {
	if seq < s.seq {
		return nil, fmt.Errorf("%w: snapshot is at change %d, but this node is already at %d", ErrRefused, seq, s.seq)
	}
	next := s.withPosition(epoch, seq)
	kept := make(map[string]struct{}, len(records))
	var changes []Placed
	for _, r := range records {
		if r.Value == nil {
			return nil, fmt.Errorf("%w: %s has no value", ErrRefused, r.Key)
		}
		if err := r.validate(seq); err != nil {
			return nil, err
		}
		key := objectKey(r.Key)
		kept[key] = struct{}{}
		old, ok := open(s.objects).get(key)
		if ok && r.sameVersion(old) {
			continue
		}
		r.At = r.Seq
		if r.At <= s.seq { // an older object has entered the view, and watchers are past its version
			r.At = seq
		}
		if ok && isRecreated(old, r, s.decode) {
			changes = append(changes, Placed{Change: Change{Key: r.Key}, At: r.At}) // deletes the old object
		}
		changes = append(changes, r)
	}
	for old := range s.All() {
		if _, ok := kept[objectKey(old.Key)]; !ok {
			changes = append(changes, Placed{Change: Change{Key: old.Key}, At: seq}) // a deletion
		}
	}
	if seq == s.seq && len(changes) > 0 {
		return nil, fmt.Errorf("%w: snapshot at change %d differs from this node's state at the same change (%s)", ErrRefused, seq, changes[0].Key)
	}
	slices.SortStableFunc(changes, func(a, b Placed) int { return cmp.Compare(a.At, b.At) })
	txn := next.beginWrite()
	for _, c := range changes {
		txn.put(c.Change, c.At, c.Seq)
	}
	txn.commit()
	return next, nil
}

func (s *State) withPosition(epoch Epoch, seq uint64) *State {
	next := *s
	next.incarnation, next.term = epoch.Incarnation, epoch.Term
	next.seq = seq
	return &next
}

// validate rejects a malformed change, or an object version that is 0 or later than upTo.
func (p Placed) validate(upTo uint64) error {
	if p.Value != nil && (p.Seq == 0 || p.Seq > upTo) {
		return fmt.Errorf("%w: %s has version %d, which is invalid at change %d", ErrRefused, p.Key, p.Seq, upTo)
	}
	return Check(p.Change)
}

func (p Placed) sameVersion(r *Record) bool {
	return p.Value != nil && r.Seq == p.Seq && bytes.Equal(r.Value, p.Value)
}

// isRecreated reports whether r has another UID than old. It is false if either cannot be decoded.
func isRecreated(old *Record, r Placed, decode Decoder) bool {
	oldObject, err := old.Object()
	if err != nil {
		return false
	}
	newObject, err := decode(r.Key, r.Value, r.Seq)
	return err == nil && oldObject.GetUID() != newObject.GetUID()
}

// Since returns the changes after from to the given resources, or to all if none is given, in order.
// It returns ErrGone if some were compacted.
func (s *State) Since(from uint64, resources ...string) ([]Changed, error) {
	c := Cursor{resources: slices.Compact(slices.Sorted(slices.Values(resources))), upTo: from}
	return c.read(s, nil, math.MaxInt)
}
