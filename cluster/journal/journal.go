// Package journal defines the journal, the ordered and durable log that stores all
// cluster state. [State] is its deterministic state machine, [Hub] serves local reads
// and watches, and [Journal] is the interface for writing batches. The implementations
// are raftlog (hashicorp/raft) and model (seeded, for simulation).
package journal

import (
	"context"
	"errors"
	"fmt"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// Epoch orders the terms of leaders: restore and recovery raise Incarnation,
// elections raise Term.
type Epoch struct{ Incarnation, Term uint64 }

// String is the epoch as it stands in messages.
func (e Epoch) String() string { return fmt.Sprintf("%d.%d", e.Incarnation, e.Term) }

// Before tells whether e is an earlier epoch than o.
func (e Epoch) Before(o Epoch) bool {
	return e.Incarnation < o.Incarnation || e.Incarnation == o.Incarnation && e.Term < o.Term
}

// Change sets (Value) or deletes (nil Value) one object. The state machine
// numbers changes; the number is the object's resourceVersion, and is not part
// of Value.
type Change struct {
	Key   api.Key
	Value []byte   // api.Encode, sealed for secrets
	Index []string // api.Indexes: "node=n1", "owner=<uid>"
	// Author is who asked for it; nil: not known.
	Author *command.Author
	// Vital says that this change is taken when the disk is nearly full: the object
	// is hardly larger than it was, or is one that must get through. It is not
	// written.
	Vital bool
}

// Command remembers that a command was carried out, so that asking again
// changes nothing. It is kept for ten minutes of entry time.
type Command struct {
	ID     string
	Result []byte
}

// Entry is one batch: applied as a whole or refused as a whole, equally on
// every server.
type Entry struct {
	Epoch    Epoch
	Base     uint64 // the last sequence number that the proposer knew
	Time     int64  // the proposer's wall clock, Unix nanoseconds; drives the expiry of commands
	Changes  []Change
	Commands []Command
	Restore  *Restore // instead of changes and commands
}

// Restore is one part of a saved state (State.Encode) that is to replace the
// present one. Nothing may stand in the log between the parts; with the last
// one the state is replaced (State.Raised says what it is then).
type Restore struct {
	ID   string
	Part int // from 0 on
	Last bool
	Data []byte
}

// Vital tells whether e is taken when the disk is nearly full: it deletes, or
// sets what is vital.
func (e Entry) Vital() bool {
	if e.Restore != nil {
		return false
	}
	for _, c := range e.Changes {
		if c.Value != nil && !c.Vital {
			return false
		}
	}
	return true
}

// Why a proposal failed.
var (
	// ErrNotLeader: nothing was written, ask the leader.
	ErrNotLeader = errors.New("not the leader")
	// ErrUnknownOutcome: leadership was lost with the batch in flight; it may or may not be written.
	ErrUnknownOutcome = errors.New("outcome unknown")
	// ErrRefused: epoch or base were not current; nothing was written.
	ErrRefused = errors.New("refused: stale epoch or base")
	// ErrNoRoom: the disk is nearly full; nothing was written. Batches that are vital (Entry.Vital) are still taken.
	ErrNoRoom = errors.New("not enough disk space")
)

// Leadership tells whether this member may propose, and under which epoch.
type Leadership struct {
	Leader bool
	Epoch  Epoch
}

// Journal is the port.
type Journal interface {
	// Propose returns when e is durable and applied to Hub, or failed with one of the errors above.
	Propose(ctx context.Context, e Entry) error
	// Hub is this member's replica.
	Hub() *Hub
	// Leadership calls f with the present leadership and at every change of it, in order, until the journal is closed.
	Leadership(f func(Leadership))
	// Barrier returns when everything committed before it is applied here.
	Barrier(ctx context.Context) error
	// VerifyLeader returns nil if this member still leads.
	VerifyLeader(ctx context.Context) error
	// ReadIndex returns a number that covers every write that was acknowledged
	// anywhere before the call: a replica that has reached it (Hub.Reached)
	// shows them all. An error wraps ErrNotLeader: nobody leads, or this member
	// cannot ask the one that does.
	ReadIndex(ctx context.Context) (seq uint64, err error)
	Close() error
}
