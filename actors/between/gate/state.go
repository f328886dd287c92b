package gate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxPendingPerServer = 1024             // pending requests per server, which forwards for API clients
	maxPendingPerWorker = 100              // per worker, whose few actors send one request at a time; the registry can queue the total
	forgetAfter         = 10 * time.Second // the requester has timed out long before
)

// requester identifies a request by its node and the ID that the node gave it.
type requester struct {
	node string
	id   uint64
}

// pendingCommit is a commit that awaits the registry's result.
type pendingCommit struct {
	id         string // the commit ID as the requesters sent it
	requesters []requester
	sync       bool // an empty commit, which completes after all earlier commits
}

// state tracks the requests of other nodes while the leader's registry actor (writes) or liveness actor
// (heartbeats) handles them. Its methods do no I/O; they return effects.
type state struct {
	instanceID   string // keeps sync IDs unique across actor restarts
	syncs        uint64 // number of syncs submitted
	authorize    func(who pki.Identity, changes ...command.Change) error
	commits      map[string]*pendingCommit // by the ID that the registry sees
	pending      map[string]int            // number of pending requests, by node
	warned       map[string]bool           // the nodes for which a denial has been logged
	beats        uint64                    // number of heartbeats forwarded
	pendingBeats map[uint64]requester      // heartbeats that await a response, by number
	latestBeat   map[string]uint64         // the key in pendingBeats, by node
}

func newState(instanceID string, authorize func(pki.Identity, ...command.Change) error) state {
	return state{instanceID: instanceID, authorize: authorize, commits: map[string]*pendingCommit{}, pending: map[string]int{}, warned: map[string]bool{}, pendingBeats: map[uint64]requester{}, latestBeat: map[string]uint64{}}
}

// The effects, which gate.apply performs.
type (
	effect         any
	sendToLink     struct{ answer *messages.Envelope }
	sendToRegistry struct{ commit *command.Commit }
	stopTimer      struct{ id string } // cancels the commit's timeout
	startReadIndex struct{ from requester }
	sendToLiveness struct{ heartbeat liveness.Heartbeat } // forwards to the liveness actor
	sendResponse   struct {
		node     string
		envelope *messages.Envelope
	}
	logDenial struct { // logs a node's first unauthorized request
		node string
		err  error
	}
)

// supportedKinds are the requests that receive handles.
var supportedKinds = []messages.EnvelopeKind{
	messages.EnvelopeKind_ENVELOPE_KIND_COMMIT_CHANGES,
	messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY,
	messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX,
	messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT,
}

// receive handles an incoming envelope. It never replies to a response.
func (s *state) receive(e *messages.Envelope, leadership Leadership) []effect {
	from := requester{e.GetNode(), e.GetId()}
	reject := func(cause messages.RequestUnanswered_Cause, reason string) []effect {
		return []effect{rejection(from, cause, reason, "")}
	}
	switch {
	case e.GetAnswer():
		return []effect{sendToLink{e}}
	case e.GetVersion() != envelope.Version:
		return reject(messages.RequestUnanswered_CAUSE_UNKNOWN_VERSION, fmt.Sprintf("the request uses protocol version %d, but this agent uses version %d: run the same release on all nodes", e.GetVersion(), envelope.Version))
	case !slices.Contains(supportedKinds, e.GetKind()):
		return reject(messages.RequestUnanswered_CAUSE_UNKNOWN_KIND, fmt.Sprintf("this agent does not support request kind %d: run the same release on all nodes", e.GetKind()))
	case !leadership.Leads && leadership.Leader == "":
		return reject(messages.RequestUnanswered_CAUSE_NOT_LEADER, "not the leader; no leader is known")
	case !leadership.Leads:
		return []effect{rejection(from, messages.RequestUnanswered_CAUSE_NOT_LEADER, "not the leader; the leader is "+leadership.Leader, leadership.Leader)}
	case s.pending[from.node] >= pendingLimit(e):
		return reject(messages.RequestUnanswered_CAUSE_BUSY, fmt.Sprintf("%d requests from this node are already pending", pendingLimit(e)))
	}
	switch e.GetKind() {
	case messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY:
		s.syncs++
		id := "sync " + s.instanceID + " " + strconv.FormatUint(s.syncs, 10)
		return s.submit(from, id, &command.Commit{ID: id, Author: command.Author{Actor: "gate"}}, true)
	case messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX:
		s.pending[from.node]++
		return []effect{startReadIndex{from}}
	case messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT:
		return s.forwardHeartbeat(from, envelope.DecodeFault(e.GetBody()))
	}
	// The remaining kind is a commit.
	commit, err := envelope.DecodeCommit(e.GetBody())
	if err != nil {
		return reject(messages.RequestUnanswered_CAUSE_MALFORMED, err.Error())
	}
	who := envelope.Sender(e)
	if err := s.authorize(who, commit.Changes...); err != nil {
		err = asAPIError(err)
		todo := []effect{commitResponse(from, &command.Committed{ID: commit.ID, Err: err})}
		if apierrors.IsForbidden(err) && !s.warned[from.node] { // other errors only mean that the node's view is stale
			s.warned[from.node] = true
			todo = append(todo, logDenial{from.node, err})
		}
		return todo
	}
	id := commit.ID
	commit.ID = scopedCommitID(who, id)
	commit.Author.Node = who.Node
	if !who.Server { // the journal records the author, and a worker cannot act for a user
		claimed := commit.Author
		commit.Author = command.Author{Actor: cmp.Or(claimed.Actor, claimed.User), Node: who.Node, Trace: claimed.Trace}
	}
	return s.submit(from, id, commit, false)
}

func pendingLimit(e *messages.Envelope) int {
	if e.GetServer() {
		return maxPendingPerServer
	}
	return maxPendingPerWorker
}

// scopedCommitID returns the ID under which the registry deduplicates a commit. A worker's IDs are prefixed
// with its machine ID, so they cannot collide with another node's. A server's IDs are unchanged, because its
// client may retry through another server or directly on the leader.
func scopedCommitID(who pki.Identity, id string) string {
	if who.Server {
		return id
	}
	return who.Machine + " " + id
}

// forwardHeartbeat passes a heartbeat to the liveness actor. Only a node's latest heartbeat gets a response.
func (s *state) forwardHeartbeat(from requester, fault liveness.Fault) []effect {
	delete(s.pendingBeats, s.latestBeat[from.node])
	s.beats++
	s.pendingBeats[s.beats] = from
	s.latestBeat[from.node] = s.beats
	return []effect{sendToLiveness{liveness.Heartbeat{Node: from.node, Number: s.beats, Fault: fault}}}
}

// respondToHeartbeat returns a heartbeat's response to the node that sent the heartbeat.
func (s *state) respondToHeartbeat(m liveness.Heard) []effect {
	from, ok := s.pendingBeats[m.Number]
	if !ok {
		return nil
	}
	delete(s.pendingBeats, m.Number)
	delete(s.latestBeat, from.node)
	return []effect{sendResponse{from.node, envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD, from.id, envelope.EncodeHeard(m))}}
}

// submit sends c, which the requester knows as id, to the registry. A duplicate of a pending commit shares its
// result: separate results could disagree, such as "try again" and "written".
func (s *state) submit(from requester, id string, c *command.Commit, sync bool) []effect {
	s.pending[from.node]++
	if w := s.commits[c.ID]; w != nil {
		w.requesters = append(w.requesters, from)
		return nil
	}
	s.commits[c.ID] = &pendingCommit{id: id, requesters: []requester{from}, sync: sync}
	return []effect{sendToRegistry{c}}
}

// committed returns the registry's result to the requesters. sequence is the last sequence that the leader's
// replica has applied.
func (s *state) committed(m *command.Committed, sequence uint64) (todo []effect) {
	w := s.commits[m.ID]
	if w == nil {
		return nil
	}
	for _, from := range w.requesters {
		switch {
		case !w.sync:
			todo = append(todo, commitResponse(from, &command.Committed{ID: w.id, Results: m.Results, Err: m.Err}))
		case m.Err == nil:
			todo = append(todo, sendResponse{from.node, envelope.Reached(from.id, sequence)})
		default:
			todo = append(todo, rejection(from, messages.RequestUnanswered_CAUSE_UNAVAILABLE, m.Err.Error(), ""))
		}
	}
	return append(todo, s.forget(m.ID)...)
}

// registryStopped fails all pending commits with an unknown outcome: the registry may have written them before
// it stopped.
func (s *state) registryStopped() (todo []effect) {
	for _, id := range slices.Sorted(maps.Keys(s.commits)) {
		failed := &command.Committed{ID: id, Err: fmt.Errorf("%w: the leader's write actor stopped", journal.ErrUnknownOutcome)}
		todo = append(todo, s.committed(failed, 0)...) // a failure needs no sequence
	}
	return todo
}

// forget stops waiting for a commit's result.
func (s *state) forget(id string) []effect {
	w := s.commits[id]
	if w == nil {
		return nil
	}
	delete(s.commits, id)
	for _, from := range w.requesters {
		s.releasePending(from)
	}
	return []effect{stopTimer{id}}
}

// indexRead responds to a read index request.
func (s *state) indexRead(m indexRead) []effect {
	s.releasePending(m.from)
	if m.err != nil {
		return []effect{rejection(m.from, messages.RequestUnanswered_CAUSE_UNAVAILABLE, m.err.Error(), "")}
	}
	return []effect{sendResponse{m.from.node, envelope.Reached(m.from.id, m.sequence)}}
}

func (s *state) releasePending(from requester) {
	s.pending[from.node]--
	if s.pending[from.node] == 0 {
		delete(s.pending, from.node)
	}
}

func rejection(to requester, cause messages.RequestUnanswered_Cause, reason, leader string) sendResponse {
	return sendResponse{to.node, envelope.Unanswered(to.id, cause, reason, leader)}
}

func commitResponse(to requester, m *command.Committed) sendResponse {
	return sendResponse{to.node, envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_CHANGES_COMMITTED, to.id, envelope.EncodeCommitted(m))}
}

// asAPIError wraps err as Forbidden unless it is already an API error. Requesters treat API errors as final.
func asAPIError(err error) error {
	var status apierrors.APIStatus
	if errors.As(err, &status) {
		return err
	}
	return apierrors.NewForbidden(schema.GroupResource{}, "", err)
}
