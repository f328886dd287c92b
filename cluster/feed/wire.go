package feed

import (
	"cmp"
	"errors"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
)

// Position is how far a machine has come: it knows every change up to Seq that
// it may see, and Epoch is that of the last one.
type Position struct {
	journal.Epoch
	Seq uint64
}

// Compare orders positions by incarnation, term and number: what a machine has
// obeyed may not be followed by less.
func (p Position) Compare(o Position) int {
	return cmp.Or(
		cmp.Compare(p.Incarnation, o.Incarnation), cmp.Compare(p.Term, o.Term), cmp.Compare(p.Seq, o.Seq),
	)
}

// String is what messages to people say: epoch and number.
func (p Position) String() string {
	return fmt.Sprintf("change %d of epoch %d.%d", p.Seq, p.Incarnation, p.Term)
}

const (
	// partSize is what a part holds at most, unless it is a single change.
	partSize = 128 << 10
	// messageLimit is above the largest part: the largest change that there can be.
	messageLimit = journal.EntryLimit + 1<<20
	// updateLimit is what an update may hold before a machine takes it for an
	// error: a cluster of 5,000 machines and 150,000 pods stays well below it.
	updateLimit = 512 << 20
)

// encodeChange is what crosses the wire of an object, which is gone if there is
// no record. Its value is plain.
func encodeChange(at uint64, key api.Key, r *journal.Record, value []byte, because tracing.Context) ([]byte, error) {
	m := &messages.FeedChange{
		Key: &messages.ObjectKey{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}, At: at, Trace: []byte(because.Binary()),
	}
	if r != nil {
		m.Sequence, m.Value, m.Index = r.Seq, value, r.Index
		if value == nil {
			m.Value = []byte{}
		}
	}
	data, err := proto.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", key, err)
	}
	return data, nil
}

// split sends an update of encoded changes in parts; last is the last of them,
// but for its changes.
func split(changes iter.Seq2[[]byte, error], last *messages.FeedPart, send func(*messages.FeedPart) error) error {
	var held [][]byte
	size := 0
	for c, err := range changes {
		if err != nil {
			return err
		}
		if size+len(c) > partSize && len(held) > 0 {
			if err := send(&messages.FeedPart{Changes: held, More: true, Base: last.Base}); err != nil {
				return err
			}
			held, size = nil, 0
		}
		held = append(held, c)
		size += len(c)
	}
	last.Changes = held
	return send(last)
}

// update is what a machine takes over as a whole.
type update struct {
	base    bool
	view    uint32 // of a base
	after   uint64
	to      Position
	leader  *string
	changes []journal.Placed
}

// assembly makes updates of parts.
type assembly struct {
	changes []journal.Placed
	base    bool
	parts   int
	size    int
	seal    func(api.Key, []byte) []byte // what is held of a plain value
}

// add takes the next part. The update is nil if more parts belong to it.
func (a *assembly) add(p *messages.FeedPart) (*update, error) {
	if a.parts > 0 && p.GetBase() != a.base {
		return nil, errors.New("update mixes base and incremental parts")
	}
	a.base = p.GetBase()
	a.parts++
	for _, data := range p.GetChanges() {
		if a.size += len(data); a.size > updateLimit {
			return nil, fmt.Errorf("update exceeds %d bytes", updateLimit)
		}
		var m messages.FeedChange
		if err := proto.Unmarshal(data, &m); err != nil {
			return nil, fmt.Errorf("cannot decode a change: %w", err)
		}
		c := journal.Placed{At: m.GetAt(), Seq: m.GetSequence(), Change: journal.Change{
			Key: api.Key{Resource: m.GetKey().GetResource(), Namespace: m.GetKey().GetNamespace(), Name: m.GetKey().GetName()},
		}}
		if len(m.GetTrace()) > 0 {
			c.Author = &command.Author{Trace: string(m.GetTrace())}
		}
		if m.Value != nil {
			c.Value, c.Index = a.seal(c.Key, m.Value), m.GetIndex()
		}
		a.changes = append(a.changes, c)
	}
	if p.GetMore() {
		return nil, nil
	}
	u := &update{
		base: a.base, view: p.GetView(), after: p.GetAfter(), leader: p.Leader, changes: a.changes,
		to: Position{journal.Epoch{Incarnation: p.GetIncarnation(), Term: p.GetTerm()}, p.GetSequence()},
	}
	*a = assembly{seal: a.seal}
	return u, nil
}

// replica is a partial replica, and how far it has come.
type replica struct {
	state *journal.State
	at    Position
	view  uint32 // 0: it holds nothing
}

// take returns the replica after u. An error wraps journal.ErrRefused: u is
// older than what is held already, or does not fit to it.
func (r replica) take(u *update) (replica, error) {
	if u.to.Compare(r.at) < 0 {
		return r, fmt.Errorf("%w: update to %s is out of order after %s", journal.ErrRefused, u.to, r.at)
	}
	next := replica{at: u.to, view: r.view}
	var err error
	switch {
	case u.base && u.view == 0:
		return r, fmt.Errorf("%w: base snapshot has no view version", journal.ErrRefused)
	case u.base:
		next.view = u.view
		next.state, err = r.state.Replace(u.to.Epoch, u.to.Seq, u.changes)
	case r.view == 0 || u.to.Incarnation != r.at.Incarnation || u.after != r.at.Seq:
		return r, fmt.Errorf("%w: update continues from change %d, but the replica is at %s", journal.ErrRefused, u.after, r.at)
	default:
		next.state, err = r.state.Follow(u.to.Epoch, u.to.Seq, u.changes)
	}
	if err != nil {
		return r, err
	}
	return next, nil
}
