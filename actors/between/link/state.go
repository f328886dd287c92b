package link

import (
	"fmt"

	"github.com/asynkron/protoactor-go/actor"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxPending = 1024     // requests that await a response
	bytesMax   = 64 << 20 // total size of pending requests; bounds the memory that a stalled peer costs
	hopsMax    = 4        // servers to try before a request fails with "no leader"
	retryAfter = 1        // seconds, for 429 responses
)

// kind is the type of a request.
type kind uint8

const (
	commit    kind = iota // a write
	sync                  // waits until the local replica has all earlier writes
	readIndex             // gets the sequence number for a linearizable read
	heartbeat
)

var envelopeKinds = map[kind]messages.EnvelopeKind{
	commit:    messages.EnvelopeKind_ENVELOPE_KIND_COMMIT_CHANGES,
	sync:      messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY,
	readIndex: messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX,
	heartbeat: messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT,
}

// request is a request that awaits its response.
type request struct {
	kind     kind
	commitID string
	number   uint64 // of a heartbeat
	body     []byte
	sender   *actor.PID
	node     string // the most recent destination
	hops     int    // number of destinations tried
}

// view is the node's current knowledge of the cluster, from [Config].
type view struct {
	leader  string   // empty if unknown
	servers []string // sorted
}

// state tracks the requests that this node has forwarded to the leader, and follows redirects to find that leader.
// Its methods do no I/O.
type state struct {
	self          string // this node's name
	lastID        uint64
	lastHeartbeat uint64 // the ID of the latest heartbeat
	pending       map[uint64]*request
	pendingBytes  int
	leader        string        // the leader according to other nodes' redirects
	epoch         journal.Epoch // the epoch of that redirect
	turn          int           // round-robin position in view.servers
}

// newState numbers requests from first+1. The link chooses first at random, so that a late response to a request from
// before a restart does not match a new one.
func newState(self string, first uint64) state {
	return state{self: self, lastID: first, pending: map[uint64]*request{}}
}

func (s *state) hasPendingSync(sender *actor.PID) bool {
	for _, r := range s.pending {
		if r.kind == sync && r.sender != nil && r.sender.Equal(sender) {
			return true
		}
	}
	return false
}

// nextServer returns the next server in round-robin order, skipping this node and last. It returns "" if there
// is none.
func (s *state) nextServer(last string, v view) string {
	for range v.servers {
		s.turn++
		if node := v.servers[s.turn%len(v.servers)]; node != s.self && node != last {
			return node
		}
	}
	return ""
}

// forgetLeader stops assuming that node is the leader.
func (s *state) forgetLeader(node string) {
	if s.leader == node {
		s.leader = ""
	}
}

// redirect records that peer is not the leader, and has named leader, which may be empty. It returns the node to
// try next.
func (s *state) redirect(peer, leader string, epoch journal.Epoch, v view) string {
	s.forgetLeader(peer)
	if leader == "" || leader == peer {
		return s.nextServer(peer, v)
	}
	// Never cache this node as the leader. Peers still name it for a moment after it resigns, and no response would
	// correct that entry.
	if leader != s.self && !isOlderEpoch(epoch, s.epoch) {
		s.leader, s.epoch = leader, epoch
	}
	return leader
}

// decodeResponse returns the result of r, or the peer's *messages.RequestUnanswered. The result of a sync is the
// index that the local replica must reach.
func (r *request) decodeResponse(e *messages.Envelope) (any, error) {
	switch {
	case e.GetVersion() != envelope.Version:
		return nil, fmt.Errorf("node %s responded with protocol version %d, but this agent uses version %d", r.node, e.GetVersion(), envelope.Version)
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_REQUEST_UNANSWERED:
		return envelope.DecodeUnanswered(e.GetBody())
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_CHANGES_COMMITTED && r.kind == commit:
		done, err := envelope.DecodeCommitted(e.GetBody())
		if err != nil {
			return nil, err
		}
		done.ID = r.commitID
		return done, nil
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD && r.kind == heartbeat:
		return envelope.DecodeHeard(e.GetBody(), r.number)
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_SEQUENCE_REACHED && (r.kind == sync || r.kind == readIndex):
		sequence, err := envelope.DecodeReached(e.GetBody())
		return command.IndexRead{Sequence: sequence}, err
	}
	return nil, fmt.Errorf("node %s responded with message kind %d, which this agent does not support", r.node, e.GetKind())
}

// unreadable returns the sender's error for a response that cannot be decoded.
func (r *request) unreadable(err error) error {
	if r.kind == commit {
		return fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err)
	}
	return apierrors.NewInternalError(err)
}

func noLeader() error {
	return apierrors.NewServiceUnavailable(`the cluster has no leader; try again, or run "troupe members" to see which servers are missing`)
}

func isOlderEpoch(a, b journal.Epoch) bool {
	return a.Incarnation < b.Incarnation || a.Incarnation == b.Incarnation && a.Term < b.Term
}
