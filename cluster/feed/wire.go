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

// Position is a node's progress in its feed. The node has every change in its view up to Seq, and
// Epoch is the epoch of the last change.
type Position struct {
	journal.Epoch
	Seq uint64
}

// Compare orders positions by incarnation, term and sequence number. A node's position must never decrease.
func (p Position) Compare(o Position) int {
	return cmp.Or(
		cmp.Compare(p.Incarnation, o.Incarnation), cmp.Compare(p.Term, o.Term), cmp.Compare(p.Seq, o.Seq),
	)
}

// String formats the position for logs and errors.
func (p Position) String() string {
	return fmt.Sprintf("change %d of epoch %d.%d", p.Seq, p.Incarnation, p.Term)
}

const (
	// maxPartSize limits the bytes in a part, unless the part is a single change.
	maxPartSize = 128 << 10
	// messageLimit exceeds the largest part, which is the largest possible change.
	messageLimit = journal.EntryLimit + 1<<20
	// updateLimit is the largest update that a node accepts, in bytes. A cluster of 5,000 nodes and
	// 150,000 pods stays well below it.
	updateLimit = 512 << 20
)

// encodeChange encodes a change with the given value, or a deletion if r is nil. seq is when the change takes effect
// in the node's replica. The object's resourceVersion, r.Seq, is lower if an existing object only now becomes
// visible to the node.
func encodeChange(seq uint64, key api.Key, r *journal.Record, value []byte, trace tracing.Context) ([]byte, error) {
	m := &messages.FeedChange{
		Key: &messages.ObjectKey{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}, At: seq, Trace: []byte(trace.Binary()),
	}
	if r != nil {
		m.Sequence = r.Seq
		m.Value = value
		m.Index = r.Index
		if value == nil {
			m.Value = []byte{} // nil would mean a deletion
		}
	}
	data, err := proto.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", key, err)
	}
	return data, nil
}

// sendInParts splits an update into messages of limited size. last holds the update's metadata and is
// sent with the final changes.
func sendInParts(changes iter.Seq2[[]byte, error], last *messages.FeedPart, send func(*messages.FeedPart) error) error {
	var batch [][]byte
	size := 0
	for c, err := range changes {
		if err != nil {
			return err
		}
		if size+len(c) > maxPartSize && len(batch) > 0 {
			if err := send(&messages.FeedPart{Changes: batch, More: true, Base: last.Base}); err != nil {
				return err
			}
			batch, size = nil, 0
		}
		batch = append(batch, c)
		size += len(c)
	}
	last.Changes = batch
	return send(last)
}

// update is applied atomically. It is a base (a full snapshot), the changes since sequence number
// after, or a bookmark, which has no changes and only advances the position.
type update struct {
	base        bool
	viewVersion uint32 // versions the choice of objects and fields that nodes receive; set only for a base
	after       uint64
	to          Position
	leader      *string // the leader's address; nil if it is unchanged
	changes     []journal.Placed
}

// partAssembler reassembles updates from their parts.
type partAssembler struct {
	changes []journal.Placed
	base    bool
	parts   int
	size    int
	encrypt func(api.Key, []byte) []byte // returns the stored form of a received value
}

// add consumes a part. It returns the update once that is complete, and otherwise nil.
func (a *partAssembler) add(p *messages.FeedPart) (*update, error) {
	if a.parts > 0 && p.GetBase() != a.base {
		return nil, errors.New("update mixes base and incremental parts")
	}
	a.base = p.GetBase()
	a.parts++
	for _, data := range p.GetChanges() {
		a.size += len(data)
		if a.size > updateLimit {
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
			c.Value = a.encrypt(c.Key, m.Value)
			c.Index = m.GetIndex()
		}
		a.changes = append(a.changes, c)
	}
	if p.GetMore() {
		return nil, nil
	}
	u := &update{
		base: a.base, viewVersion: p.GetView(), after: p.GetAfter(), leader: p.Leader, changes: a.changes,
		to: Position{journal.Epoch{Incarnation: p.GetIncarnation(), Term: p.GetTerm()}, p.GetSequence()},
	}
	*a = partAssembler{encrypt: a.encrypt}
	return u, nil
}

// replica is a worker node's subset of the cluster state, with its position.
type replica struct {
	state       *journal.State
	at          Position
	viewVersion uint32 // view version; 0 before the first base
}

// apply returns the replica after u. An error wraps journal.ErrRefused: u is stale or does not
// continue from the replica's position.
func (r replica) apply(u *update) (replica, error) {
	if u.to.Compare(r.at) < 0 {
		return r, fmt.Errorf("%w: update to %s is out of order after %s", journal.ErrRefused, u.to, r.at)
	}
	next := replica{at: u.to, viewVersion: r.viewVersion}
	var err error
	switch {
	case u.base && u.viewVersion == 0:
		return r, fmt.Errorf("%w: base snapshot has no view version", journal.ErrRefused)
	case u.base:
		next.viewVersion = u.viewVersion
		next.state, err = r.state.Replace(u.to.Epoch, u.to.Seq, u.changes)
	case r.viewVersion == 0 || u.to.Incarnation != r.at.Incarnation || u.after != r.at.Seq:
		return r, fmt.Errorf("%w: update continues from change %d, but the replica is at %s", journal.ErrRefused, u.after, r.at)
	default:
		next.state, err = r.state.Follow(u.to.Epoch, u.to.Seq, u.changes)
	}
	if err != nil {
		return r, err
	}
	return next, nil
}
