// Package journal defines the journal, the ordered and durable log that stores all cluster state.
// [State] is its deterministic state machine, [Hub] serves local reads and watches, and [Journal] is
// the interface for writing batches. The implementations are raftlog (hashicorp/raft) and model
// (seeded, for simulation).
//
// Each change gets the next sequence number (Seq), which corresponds to etcd's revision.
package journal

import (
	"context"
	"errors"
	"fmt"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// Epoch is a leader's fencing token. Term is the Raft term. Incarnation increases with each snapshot
// restore and each recovery from quorum loss.
type Epoch struct{ Incarnation, Term uint64 }

// String formats the epoch for logs and errors.
func (e Epoch) String() string { return fmt.Sprintf("%d.%d", e.Incarnation, e.Term) }

// Before reports whether e precedes o.
func (e Epoch) Before(o Epoch) bool {
	return e.Incarnation < o.Incarnation || e.Incarnation == o.Incarnation && e.Term < o.Term
}

// Change puts one object, or deletes it if Value is nil. The state machine assigns its sequence
// number, which becomes the object's resourceVersion and is not stored in Value.
type Change struct {
	Key   api.Key
	Value []byte   // from api.Encode; encrypted for Secrets
	Index []string // api.Indexes: "node=n1", "owner=<uid>"
	// Author is the user or actor that requested the change, or nil if unknown.
	Author *command.Author
	// Vital admits the change even if the disk is nearly full, because the object barely grows or is
	// essential. It is not persisted.
	Vital bool
}

// Command records an executed write request and its result, so that a retry is idempotent. It expires
// after [CommandAge], measured by Entry.Time.
type Command struct {
	ID     string
	Result []byte
}

// Entry is one log entry: a transaction that every server applies or rejects atomically and identically.
type Entry struct {
	Epoch    Epoch
	Base     uint64 // precondition: the state's current sequence number
	Time     int64  // the proposer's wall clock, Unix nanoseconds; drives the expiry of commands
	Changes  []Change
	Commands []Command
	Restore  *Restore // instead of changes and commands
}

// Restore is one chunk of a snapshot (State.Encode) that replaces the cluster state. The chunks must
// be consecutive in the log. The last one installs the snapshot in a new incarnation; see
// [State.Raised].
type Restore struct {
	ID   string
	Part int // zero-based
	Last bool
	Data []byte
}

// Vital reports whether e is accepted on a nearly full disk: it has only deletions and vital changes.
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

// Errors of [Journal.Propose].
var (
	// ErrNotLeader means that nothing was written. Retry on the leader.
	ErrNotLeader = errors.New("not the leader")
	// ErrUnknownOutcome means that leadership was lost in flight. The entry may or may not commit.
	ErrUnknownOutcome = errors.New("outcome unknown")
	// ErrRefused means that the entry was invalid, or its Epoch or Base stale. Nothing changed.
	ErrRefused = errors.New("refused: stale epoch or base")
	// ErrNoRoom means that the disk is nearly full and nothing was written. See [Entry.Vital].
	ErrNoRoom = errors.New("not enough disk space")
)

// Leadership reports whether this member is the leader, and in which epoch.
type Leadership struct {
	Leader bool
	Epoch  Epoch
}

// Journal is one member's interface to the replicated log.
type Journal interface {
	// Propose blocks until e is durable and applied to Hub, or fails with one of the errors above.
	Propose(ctx context.Context, e Entry) error
	// Hub is this member's replica.
	Hub() *Hub
	// Leadership calls f with the current leadership and then with each change, in order, until Close.
	Leadership(f func(Leadership))
	// Barrier blocks until all previously committed entries are applied locally.
	Barrier(ctx context.Context) error
	// VerifyLeader returns nil if this member is still the leader.
	VerifyLeader(ctx context.Context) error
	// ReadIndex returns a sequence number that covers every write acknowledged before the call. A read
	// after [Hub.Reached] for that number is linearizable. An error wraps ErrNotLeader: there is no
	// leader, or it is unreachable.
	ReadIndex(ctx context.Context) (seq uint64, err error)
	Close() error
}
