package link

import (
	"fmt"
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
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
// Its methods do no I/O; they return effects.
type state struct {
	self         string // this node's name
	lastID       uint64
	pending      map[uint64]*request
	pendingBytes int
	leader       string        // the leader according to other nodes' redirects
	epoch        journal.Epoch // the epoch of that redirect
	turn         int           // round-robin position in view.servers
}

// newState numbers requests from first+1. The link chooses first at random, so that a late response to a request from
// before a restart does not match a new one.
func newState(self string, first uint64) state {
	return state{self: self, lastID: first, pending: map[uint64]*request{}}
}

// The effects, which link.apply performs.
type (
	effect any
	send   struct {
		node     string
		envelope *messages.Envelope
	}
	startTimer struct{ id uint64 }
	stopTimer  struct{ id uint64 }
	reply      struct {
		to      *actor.PID
		message any
	}
	catchUp struct { // replies once the local replica has applied sequence
		to       *actor.PID
		sequence uint64
	}
)

// submit registers a request and sends it.
func (s *state) submit(r request, v view) []effect {
	if r.kind == sync && s.hasPendingSync(r.sender) {
		return nil // a retry: the response to the pending sync serves both
	}
	if len(s.pending) >= maxPending || s.pendingBytes+len(r.body) > bytesMax {
		return replyError(&r, apierrors.NewTooManyRequests("too many writes are waiting for the leader", retryAfter))
	}
	s.lastID++
	s.pending[s.lastID] = &r
	s.pendingBytes += len(r.body)
	return append([]effect{startTimer{s.lastID}}, s.forward(s.lastID, "", v)...)
}

// sendHeartbeat sends a heartbeat and drops the previous one if it is still pending, since the new one
// supersedes it. The node that did not respond is no longer assumed to be the leader: this node is marked
// unreachable after four seconds and must find a new leader before then.
func (s *state) sendHeartbeat(m liveness.Heartbeat, sender *actor.PID, v view) []effect {
	var todo []effect
	last := "" // the node that did not respond, which nextServer will skip
	for _, id := range slices.Sorted(maps.Keys(s.pending)) {
		r := s.pending[id]
		if r.kind != heartbeat {
			continue
		}
		last = r.node
		if s.leader == last {
			s.leader = ""
		}
		todo = append(todo, s.remove(id)...)
	}
	next := request{kind: heartbeat, number: m.Number, body: envelope.EncodeFault(m.Fault), sender: sender, node: last}
	return append(todo, s.submit(next, v)...)
}

func (s *state) hasPendingSync(sender *actor.PID) bool {
	for _, r := range s.pending {
		if r.kind == sync && r.sender != nil && r.sender.Equal(sender) {
			return true
		}
	}
	return false
}

// forward sends a request to node. If node is empty, it prefers the leader that this node knows itself, then the
// leader that a redirect has named, and then any server, which may know the leader.
func (s *state) forward(id uint64, node string, v view) []effect {
	r := s.pending[id]
	if node == "" {
		node = v.leader
	}
	if node == "" {
		node = s.leader
	}
	if node == "" {
		node = s.nextServer(r.node, v)
	}
	// If this node is now the leader, the sender's retry goes to the local registry.
	if node == "" || node == s.self || r.hops >= hopsMax {
		return s.fail(id, noLeader())
	}
	r.node = node
	r.hops++
	return []effect{send{node, envelope.Request(envelopeKinds[r.kind], id, r.body)}}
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

// handleResponse handles a response from another node's gate.
func (s *state) handleResponse(e *messages.Envelope, v view) []effect {
	r := s.pending[e.GetId()]
	if r == nil || r.node != e.GetNode() || !e.GetServer() {
		return nil // late, from the wrong node, or not from a server
	}
	id := e.GetId()
	if e.GetVersion() != envelope.Version {
		return s.unreadable(id, fmt.Errorf("node %s responded with protocol version %d, but this agent uses version %d", r.node, e.GetVersion(), envelope.Version))
	}
	switch {
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_REQUEST_UNANSWERED:
		return s.handleRejection(id, e, v)
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_CHANGES_COMMITTED && r.kind == commit:
		done, err := envelope.DecodeCommitted(e.GetBody())
		if err != nil {
			return s.unreadable(id, err)
		}
		done.ID = r.commitID
		return append(s.remove(id), reply{r.sender, done})
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD && r.kind == heartbeat:
		heard, err := envelope.DecodeHeard(e.GetBody(), r.number)
		if err != nil {
			return s.unreadable(id, err)
		}
		return append(s.remove(id), reply{r.sender, heard})
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_SEQUENCE_REACHED && (r.kind == sync || r.kind == readIndex):
		sequence, err := envelope.DecodeReached(e.GetBody())
		if err != nil {
			return s.unreadable(id, err)
		}
		if r.kind == sync {
			return append(s.remove(id), catchUp{r.sender, sequence})
		}
		return append(s.remove(id), reply{r.sender, command.IndexRead{Sequence: sequence}})
	}
	return s.unreadable(id, fmt.Errorf("node %s responded with message kind %d, which this agent does not support", r.node, e.GetKind()))
}

// handleRejection redirects or fails a request that the peer did not process.
func (s *state) handleRejection(id uint64, e *messages.Envelope, v view) []effect {
	r := s.pending[id]
	m, err := envelope.DecodeUnanswered(e.GetBody())
	if err != nil {
		return s.unreadable(id, err)
	}
	switch m.GetCause() {
	case messages.RequestUnanswered_CAUSE_NOT_LEADER:
		if s.leader == r.node {
			s.leader = ""
		}
		leader := m.GetLeader()
		if leader == "" || leader == r.node {
			return s.forward(id, s.nextServer(r.node, v), v)
		}
		// Never cache this node as the leader. Peers still name it for a moment after it resigns, and no response would
		// correct that entry.
		if epoch := envelope.Epoch(e); leader != s.self && !isOlderEpoch(epoch, s.epoch) {
			s.leader, s.epoch = leader, epoch
		}
		return s.forward(id, leader, v)
	case messages.RequestUnanswered_CAUSE_BUSY:
		return s.fail(id, apierrors.NewTooManyRequests(r.node+": "+m.GetReason(), retryAfter))
	case messages.RequestUnanswered_CAUSE_UNAVAILABLE:
		return s.fail(id, apierrors.NewServiceUnavailable(r.node+": "+m.GetReason()))
	}
	// The peer does not understand the request, so a retry would not help.
	return s.fail(id, apierrors.NewInternalError(fmt.Errorf("%s: %s", r.node, m.GetReason())))
}

// lost handles the requests pending at a lost node. Commits fail with an unknown outcome, because they may
// have been written. Other requests are sent again.
func (s *state) lost(node string, v view) (todo []effect) {
	if s.leader == node {
		s.leader = ""
	}
	if v.leader == node {
		v.leader = ""
	}
	for _, id := range slices.Sorted(maps.Keys(s.pending)) {
		r := s.pending[id]
		switch {
		case r.node != node:
		case r.kind == commit:
			todo = append(todo, s.fail(id, journal.ErrUnknownOutcome)...)
		default:
			todo = append(todo, s.forward(id, "", v)...)
		}
	}
	return todo
}

// expired fails a request that timed out.
func (s *state) expired(id uint64) []effect {
	r := s.pending[id]
	if r == nil {
		return nil
	}
	if s.leader == r.node {
		s.leader = "" // the next request rediscovers the leader
	}
	if r.kind == commit {
		return s.fail(id, journal.ErrUnknownOutcome)
	}
	return s.fail(id, apierrors.NewServiceUnavailable(r.node+" is the leader but is not responding; try again"))
}

// unreachable fails a request that was not sent because the node's address is unknown.
func (s *state) unreachable(id uint64) []effect {
	r := s.pending[id]
	if s.leader == r.node {
		s.leader = ""
	}
	return s.fail(id, apierrors.NewServiceUnavailable(r.node+" is the leader, but its address is not known yet; try again"))
}

// unreadable fails a request whose response cannot be decoded.
func (s *state) unreadable(id uint64, err error) []effect {
	if s.pending[id].kind == commit {
		return s.fail(id, fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err))
	}
	return s.fail(id, apierrors.NewInternalError(err))
}

// failAll fails all pending requests.
func (s *state) failAll() (todo []effect) {
	for _, id := range slices.Sorted(maps.Keys(s.pending)) {
		if s.pending[id].kind == commit {
			todo = append(todo, s.fail(id, journal.ErrUnknownOutcome)...)
		} else {
			todo = append(todo, s.fail(id, noLeader())...)
		}
	}
	return todo
}

// fail removes a request and replies with err.
func (s *state) fail(id uint64, err error) []effect {
	r := s.pending[id]
	return append(s.remove(id), replyError(r, err)...)
}

func (s *state) remove(id uint64) []effect {
	s.pendingBytes -= len(s.pending[id].body)
	delete(s.pending, id)
	return []effect{stopTimer{id}}
}

// replyError replies to r with err. Syncs and heartbeats have no error reply; their senders soon retry.
func replyError(r *request, err error) []effect {
	switch r.kind {
	case commit:
		return []effect{reply{r.sender, &command.Committed{ID: r.commitID, Err: err}}}
	case readIndex:
		return []effect{reply{r.sender, command.IndexRead{Err: err}}}
	}
	return nil
}

func noLeader() error { return apierrors.NewServiceUnavailable("the cluster has no leader; try again") }

func isOlderEpoch(a, b journal.Epoch) bool {
	return a.Incarnation < b.Incarnation || a.Incarnation == b.Incarnation && a.Term < b.Term
}
