package gate

import (
	"errors"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxPendingPerServer = 1024             // pending requests per server, which forwards for API clients
	maxPendingPerWorker = 100              // per worker, whose few actors send one request at a time; the registry can queue the total
	forgetAfter         = 10 * time.Second // the requester has timed out long before
	// maxPendingBeats is how many heartbeats a node sends while it waits for the response to one.
	maxPendingBeats = int(liveness.ResponseTimeout / liveness.Every)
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
// (heartbeats) handles them. Its methods do no I/O.
type state struct {
	instanceID   string                    // keeps sync IDs unique across actor restarts
	syncs        uint64                    // number of syncs submitted
	commits      map[string]*pendingCommit // by the ID that the registry sees
	pending      map[string]int            // number of pending requests, by node
	warned       map[string]bool           // the nodes for which a denial has been logged
	beats        uint64                    // number of heartbeats forwarded
	pendingBeats map[uint64]requester      // heartbeats that await a response, by number
	beatsByNode  map[string][]uint64       // the keys in pendingBeats, oldest first
}

func newState(instanceID string) state {
	return state{instanceID: instanceID, commits: map[string]*pendingCommit{}, pending: map[string]int{}, warned: map[string]bool{}, pendingBeats: map[uint64]requester{}, beatsByNode: map[string][]uint64{}}
}

// supportedKinds are the requests that receive handles.
var supportedKinds = []messages.EnvelopeKind{
	messages.EnvelopeKind_ENVELOPE_KIND_COMMIT_CHANGES,
	messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY,
	messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX,
	messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT,
}

// rejection returns the response to a request that this node cannot serve, or nil if it can.
func (s *state) rejection(e *messages.Envelope, leadership Leadership) *messages.Envelope {
	reject := func(cause messages.RequestUnanswered_Cause, reason string) *messages.Envelope {
		return envelope.Unanswered(e.GetId(), cause, reason, "")
	}
	switch {
	case e.GetVersion() != envelope.Version:
		return reject(messages.RequestUnanswered_CAUSE_UNKNOWN_VERSION, fmt.Sprintf("the request uses protocol version %d, but this agent uses version %d: run the same release on all nodes", e.GetVersion(), envelope.Version))
	case !slices.Contains(supportedKinds, e.GetKind()):
		return reject(messages.RequestUnanswered_CAUSE_UNKNOWN_KIND, fmt.Sprintf("this agent does not support request kind %d: run the same release on all nodes", e.GetKind()))
	case !leadership.Leads && leadership.Leader == "":
		return reject(messages.RequestUnanswered_CAUSE_NOT_LEADER, "not the leader; no leader is known")
	case !leadership.Leads:
		return envelope.Unanswered(e.GetId(), messages.RequestUnanswered_CAUSE_NOT_LEADER, "not the leader; the leader is "+leadership.Leader, leadership.Leader)
	case s.pending[e.GetNode()] >= pendingLimit(e):
		return reject(messages.RequestUnanswered_CAUSE_BUSY, fmt.Sprintf("%d requests from this node are already pending", pendingLimit(e)))
	}
	return nil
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

// addHeartbeat returns the number for a new heartbeat. The node's earlier heartbeats stay pending, because a late
// response still renews its lease.
func (s *state) addHeartbeat(from requester) uint64 {
	if len(s.beatsByNode[from.node]) == maxPendingBeats {
		s.dropOldestBeats(from.node, 1)
	}
	s.beats++
	s.pendingBeats[s.beats] = from
	s.beatsByNode[from.node] = append(s.beatsByNode[from.node], s.beats)
	return s.beats
}

// takeHeartbeat removes a pending heartbeat, and returns its sender. It also removes the sender's earlier
// heartbeats, whose leases would end sooner.
func (s *state) takeHeartbeat(number uint64) (requester, bool) {
	from, ok := s.pendingBeats[number]
	if ok {
		s.dropOldestBeats(from.node, slices.Index(s.beatsByNode[from.node], number)+1)
	}
	return from, ok
}

func (s *state) dropOldestBeats(node string, count int) {
	numbers := s.beatsByNode[node]
	for _, number := range numbers[:count] {
		delete(s.pendingBeats, number)
	}
	if count == len(numbers) {
		delete(s.beatsByNode, node)
	} else {
		s.beatsByNode[node] = numbers[count:]
	}
}

// forget stops waiting for a pending commit's result.
func (s *state) forget(id string) {
	for _, from := range s.commits[id].requesters {
		s.releasePending(from)
	}
	delete(s.commits, id)
}

func (s *state) releasePending(from requester) {
	s.pending[from.node]--
	if s.pending[from.node] == 0 {
		delete(s.pending, from.node)
	}
}

// sequenceResponse returns the response to a sync or a read index request.
func sequenceResponse(to requester, sequence uint64, err error) *messages.Envelope {
	if err != nil {
		return envelope.Unanswered(to.id, messages.RequestUnanswered_CAUSE_UNAVAILABLE, err.Error(), "")
	}
	return envelope.Reached(to.id, sequence)
}

func commitResponse(to requester, m *command.Committed) *messages.Envelope {
	return envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_CHANGES_COMMITTED, to.id, envelope.EncodeCommitted(m))
}

// asAPIError wraps err as Forbidden unless it is already an API error. Requesters treat API errors as final.
func asAPIError(err error) error {
	var status apierrors.APIStatus
	if errors.As(err, &status) {
		return err
	}
	return apierrors.NewForbidden(schema.GroupResource{}, "", err)
}
