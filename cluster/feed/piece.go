package feed

import (
	"bytes"
	"iter"
	"log/slog"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/tracing"
)

// piece is an encoded change.
type piece struct {
	at   uint64
	data []byte
	not  string // the machine that it is not for: it sees more of this object
}

// stage is a state, with what bases of it have in common.
type stage struct {
	state      *journal.State
	at         Position // of state
	neighbours neighbours
}

func positionOf(state *journal.State) Position { return Position{state.Epoch(), state.Seq()} }

// encoder makes pieces of what machines see.
type encoder struct {
	open  func(key api.Key, sealed []byte) ([]byte, error)
	log   *slog.Logger
	peers *peerPieces
}

func (e encoder) stage(state *journal.State) stage {
	all := iradix.New[piece]().Txn()
	for _, r := range state.List(nodeResource, "") {
		if p, err := neighbourPiece(r); err != nil {
			e.unreadable(err)
		} else {
			all.Insert([]byte(r.Key.Name), p)
		}
	}
	return stage{state, positionOf(state), neighbours{all.CommitOnly()}}
}

// unreadable says that machines do not hear of an object.
func (e encoder) unreadable(err error) {
	e.log.Warn("cannot encode an object for worker nodes; it is left out of their feeds", slog.Any("error", err))
}

// common is what all machines see of a change, if they see anything.
func (e encoder) common(c journal.Changed, w window) (piece, bool) {
	key := keyOf(c)
	var p piece
	var err error
	switch {
	case isShared(key.Resource):
		p, err = e.piece(seen{at: c.Seq, key: key, record: c.New, because: c.Because()})
	case key.Resource == podResource && showsPeers(w.state):
		p, err = peerPiece(c)
	case key.Resource == nodeResource:
		var was, is []byte
		if was, err = neighbour(c.Old); err != nil {
			was, err = nil, nil // what it is says it all
		}
		if is, err = neighbour(c.New); err != nil || c.New != nil && bytes.Equal(was, is) {
			break
		}
		p = piece{at: c.Seq, not: key.Name}
		p.data, err = encodeChange(c.Seq, key, c.New, is, c.Because())
	}
	if err != nil {
		e.unreadable(err)
	}
	return p, err == nil && p.data != nil
}

// own is what a single machine sees of a change.
func (e encoder) own(v *view, c journal.Changed, w window) ([]piece, error) {
	all, err := v.follow(c, w)
	if err != nil {
		return nil, err
	}
	var pieces []piece
	for _, o := range all {
		o.because = c.Because()
		p, err := e.piece(o)
		if err != nil {
			return nil, err
		}
		pieces = append(pieces, p)
	}
	return pieces, nil
}

func (e encoder) piece(o seen) (piece, error) {
	var value []byte
	if o.record != nil {
		var err error
		if value, err = e.open(o.key, o.record.Value); err != nil {
			return piece{}, err
		}
	}
	data, err := encodeChange(o.at, o.key, o.record, value, o.because)
	return piece{at: o.at, data: data}, err
}

// base is all that a machine sees of a stage.
func (e encoder) base(v *view, from stage) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for _, resource := range shared {
			for _, r := range from.state.List(resource, "") {
				if p, err := e.piece(seen{key: r.Key, record: r}); !yield(p.data, err) {
					return
				}
			}
		}
		if showsPeers(from.state) {
			known := e.peers.shared(from.state.Count(podResource))
			for _, r := range from.state.List(podResource, "") {
				p, err := known.of(r)
				if err != nil {
					e.unreadable(err)
				} else if p.data != nil && p.not != v.node && !yield(p.data, nil) {
					return
				}
			}
		}
		going := true
		from.neighbours.Root().Walk(func(_ []byte, p piece) bool {
			going = p.not == v.node || yield(p.data, nil)
			return !going
		})
		if !going {
			return
		}
		for _, o := range v.all(from.state) {
			if p, err := e.piece(o); !yield(p.data, err) {
				return
			}
		}
	}
}

// neighbours are what a base says of the Node objects, by name.
type neighbours struct{ *iradix.Tree[piece] }

// follow takes a change over that can be encoded.
func (n *neighbours) follow(c journal.Changed) {
	key := keyOf(c)
	switch {
	case key.Resource != nodeResource:
	case c.New == nil:
		n.Tree, _, _ = n.Delete([]byte(key.Name))
	default:
		if p, err := neighbourPiece(c.New); err == nil {
			n.Tree, _, _ = n.Insert([]byte(key.Name), p)
		}
	}
}

// neighbourPiece is what a base says of a Node object.
func neighbourPiece(r *journal.Record) (piece, error) {
	value, err := neighbour(r)
	if err != nil {
		return piece{}, err
	}
	data, err := encodeChange(0, r.Key, r, value, tracing.Context{})
	return piece{data: data, not: r.Key.Name}, err
}
