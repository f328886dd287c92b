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
	underWayMax = 1024     // requests that wait for an answer
	bytesMax    = 64 << 20 // of all of them: what one peer that stalls may cost
	hopsMax     = 4        // servers that one request is sent to before "no leader"
	retryAfter  = 1        // seconds, told to clients that get 429
)

// kind is what is asked.
type kind uint8

const (
	commit kind = iota
	sync
	readIndex
	heartbeat
)

var wire = map[kind]messages.EnvelopeKind{
	commit:    messages.EnvelopeKind_ENVELOPE_KIND_COMMIT_CHANGES,
	sync:      messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY,
	readIndex: messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX,
	heartbeat: messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT,
}

// request is one that waits for its answer.
type request struct {
	kind     kind
	commitID string
	number   uint64 // of a heartbeat
	body     []byte
	sender   *actor.PID
	node     string // that was asked last
	hops     int    // how many were asked
}

// view is what is known outside.
type view struct {
	leader  string   // empty: not known here
	servers []string // sorted
}

// state is who waits for what. Its methods decide and return what must happen.
type state struct {
	own      string
	next     uint64
	underWay map[uint64]*request
	bytes    int
	leader   string        // as others have said
	epoch    journal.Epoch // under which they did
	turn     int           // whose turn it is to be asked who leads
}

func newState(own string, first uint64) state {
	return state{own: own, next: first, underWay: map[uint64]*request{}}
}

type (
	effect any
	send   struct {
		node     string
		envelope *messages.Envelope
	}
	wait    struct{ id uint64 }
	settled struct{ id uint64 }
	reply   struct {
		to      *actor.PID
		message any
	}
	catchUp struct { // until then the answer waits
		to       *actor.PID
		sequence uint64
	}
)

// ask takes a request in.
func (s *state) ask(r request, v view) []effect {
	if r.kind == sync && s.awaits(r.sender) {
		return nil // asked again, and the answer to the first is the same
	}
	if len(s.underWay) >= underWayMax || s.bytes+len(r.body) > bytesMax {
		return refuse(&r, apierrors.NewTooManyRequests("too many writes are waiting for the leader", retryAfter))
	}
	s.next++
	s.underWay[s.next] = &r
	s.bytes += len(r.body)
	return append([]effect{wait{s.next}}, s.pass(s.next, "", v)...)
}

// beat sends a heartbeat. One that has no answer when the next comes gets none:
// what it would bring, the next brings too. And who did not answer for so long
// may lead no more: a machine that is silent for four seconds is given up, and
// must have found another leader by then.
func (s *state) beat(m liveness.Heartbeat, sender *actor.PID, v view) []effect {
	var todo []effect
	last := ""
	for _, id := range slices.Sorted(maps.Keys(s.underWay)) {
		r := s.underWay[id]
		if r.kind != heartbeat {
			continue
		}
		last = r.node
		if s.leader == last {
			s.leader = ""
		}
		todo = append(todo, s.remove(id)...)
	}
	return append(todo, s.ask(request{kind: heartbeat, number: m.Number, body: envelope.EncodeFault(m.Fault), sender: sender, node: last}, v)...)
}

func (s *state) awaits(sender *actor.PID) bool {
	for _, r := range s.underWay {
		if r.kind == sync && r.sender != nil && r.sender.Equal(sender) {
			return true
		}
	}
	return false
}

// pass sends a request to node, or to who leads if that is empty, or else to a
// server that may know.
func (s *state) pass(id uint64, node string, v view) []effect {
	r := s.underWay[id]
	if node == "" {
		node = v.leader
	}
	if node == "" {
		node = s.leader
	}
	if node == "" {
		node = s.another(r.node, v)
	}
	// This machine itself leads: whoever asks again asks its registry.
	if node == "" || node == s.own || r.hops >= hopsMax {
		return s.settle(id, noLeader())
	}
	r.node = node
	r.hops++
	return []effect{send{node, envelope.Request(wire[r.kind], id, r.body)}}
}

// another is the server whose turn it is, but this machine and the one that was
// asked last.
func (s *state) another(last string, v view) string {
	for range v.servers {
		s.turn++
		if node := v.servers[s.turn%len(v.servers)]; node != s.own && node != last {
			return node
		}
	}
	return ""
}

// answered takes an answer.
func (s *state) answered(e *messages.Envelope, v view) []effect {
	r := s.underWay[e.GetId()]
	if r == nil || r.node != e.GetNode() || !e.GetServer() {
		return nil // too late, or from somebody who was not asked or cannot lead
	}
	id := e.GetId()
	if e.GetVersion() != envelope.Version {
		return s.unreadable(id, fmt.Errorf("node %s responded with protocol version %d, but this agent uses version %d", r.node, e.GetVersion(), envelope.Version))
	}
	switch {
	case e.GetKind() == messages.EnvelopeKind_ENVELOPE_KIND_REQUEST_UNANSWERED:
		return s.unanswered(id, e, v)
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

// unanswered goes on with a request that nothing was done about.
func (s *state) unanswered(id uint64, e *messages.Envelope, v view) []effect {
	r := s.underWay[id]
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
			return s.pass(id, s.another(r.node, v), v)
		}
		// A leader that has resigned is still named for a moment. No response would correct that entry.
		if epoch := envelope.Epoch(e); leader != s.own && !older(epoch, s.epoch) {
			s.leader, s.epoch = leader, epoch
		}
		return s.pass(id, leader, v)
	case messages.RequestUnanswered_CAUSE_BUSY:
		return s.settle(id, apierrors.NewTooManyRequests(r.node+": "+m.GetReason(), retryAfter))
	case messages.RequestUnanswered_CAUSE_UNAVAILABLE:
		return s.settle(id, apierrors.NewServiceUnavailable(r.node+": "+m.GetReason()))
	}
	// What it does not understand it will not understand the next time either.
	return s.settle(id, apierrors.NewInternalError(fmt.Errorf("%s: %s", r.node, m.GetReason())))
}

// lost ends the wait for what a node was asked. A commit may have been carried
// out; the rest is asked of another.
func (s *state) lost(node string, v view) (todo []effect) {
	if s.leader == node {
		s.leader = ""
	}
	if v.leader == node {
		v.leader = ""
	}
	for _, id := range slices.Sorted(maps.Keys(s.underWay)) {
		r := s.underWay[id]
		switch {
		case r.node != node:
		case r.kind == commit:
			todo = append(todo, s.settle(id, journal.ErrUnknownOutcome)...)
		default:
			todo = append(todo, s.pass(id, "", v)...)
		}
	}
	return todo
}

// expired gives a request up.
func (s *state) expired(id uint64) []effect {
	r := s.underWay[id]
	if r == nil {
		return nil
	}
	if s.leader == r.node {
		s.leader = "" // the next request asks who does lead
	}
	if r.kind == commit {
		return s.settle(id, journal.ErrUnknownOutcome)
	}
	return s.settle(id, apierrors.NewServiceUnavailable(r.node+" is the leader but is not responding; try again"))
}

// unreachable ends a request that was not sent: the node's address is not known.
func (s *state) unreachable(id uint64) []effect {
	r := s.underWay[id]
	if s.leader == r.node {
		s.leader = ""
	}
	return s.settle(id, apierrors.NewServiceUnavailable(r.node+" is the leader, but its address is not known yet; try again"))
}

// unreadable ends a request whose answer nobody here understands.
func (s *state) unreadable(id uint64, err error) []effect {
	if s.underWay[id].kind == commit {
		return s.settle(id, fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err))
	}
	return s.settle(id, apierrors.NewInternalError(err))
}

// abandon ends all that waits.
func (s *state) abandon() (todo []effect) {
	for _, id := range slices.Sorted(maps.Keys(s.underWay)) {
		if s.underWay[id].kind == commit {
			todo = append(todo, s.settle(id, journal.ErrUnknownOutcome)...)
		} else {
			todo = append(todo, s.settle(id, noLeader())...)
		}
	}
	return todo
}

// settle ends a request with an error.
func (s *state) settle(id uint64, err error) []effect {
	r := s.underWay[id]
	return append(s.remove(id), refuse(r, err)...)
}

func (s *state) remove(id uint64) []effect {
	s.bytes -= len(s.underWay[id].body)
	delete(s.underWay, id)
	return []effect{settled{id}}
}

// refuse answers with an error. Sync and heartbeats have no such answer: they
// come again soon.
func refuse(r *request, err error) []effect {
	switch r.kind {
	case commit:
		return []effect{reply{r.sender, &command.Committed{ID: r.commitID, Err: err}}}
	case readIndex:
		return []effect{reply{r.sender, command.IndexRead{Err: err}}}
	}
	return nil
}

func noLeader() error { return apierrors.NewServiceUnavailable("the cluster has no leader; try again") }

func older(a, b journal.Epoch) bool {
	return a.Incarnation < b.Incarnation || a.Incarnation == b.Incarnation && a.Term < b.Term
}
