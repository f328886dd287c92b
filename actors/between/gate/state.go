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
	underWayMax = 1024             // requests of one server, which has clients
	ownMax      = 100              // of another machine, whose few actors ask one by one: the registry has room for all together
	forgetAfter = 10 * time.Second // then the asker has long given up
)

// asker is who waits for an answer, and the number that it gave its request.
type asker struct {
	node string
	id   uint64
}

// waiting are those whose command the registry has, by its ID.
type waiting struct {
	id     string // as they know it
	askers []asker
	sync   bool // a commit of nothing, answered when all before it has settled
}

// state is who waits for what. Its methods decide and return what must happen.
type state struct {
	life      string // tells syncs of this one from those of an earlier
	syncs     uint64
	authorize func(who pki.Identity, changes ...command.Change) error
	commits   map[string]*waiting
	underWay  map[string]int // requests of each node
	warned    map[string]bool
	beats     uint64           // heartbeats that were handed on
	beating   map[uint64]asker // those that wait for an answer, by number
	last      map[string]uint64
}

func newState(life string, authorize func(pki.Identity, ...command.Change) error) state {
	return state{life: life, authorize: authorize, commits: map[string]*waiting{}, underWay: map[string]int{}, warned: map[string]bool{}, beating: map[uint64]asker{}, last: map[string]uint64{}}
}

type (
	effect  any
	pass    struct{ answer *messages.Envelope } // to this machine's link
	hand    struct{ commit *command.Commit }    // to the registry
	settled struct{ id string }                 // the registry has answered, or never will
	read    struct{ from asker }
	beat    struct{ heartbeat liveness.Heartbeat } // to who hears them
	answer  struct {
		node     string
		envelope *messages.Envelope
	}
	refused struct { // for the first time by this machine
		node string
		err  error
	}
)

// arrived takes an envelope in. Answers are never answered.
func (s *state) arrived(e *messages.Envelope, r Leadership) []effect {
	from := asker{e.GetNode(), e.GetId()}
	no := func(cause messages.RequestUnanswered_Cause, reason string) []effect {
		return []effect{unanswered(from, cause, reason, "")}
	}
	switch {
	case e.GetAnswer():
		return []effect{pass{e}}
	case e.GetVersion() != envelope.Version:
		return no(messages.RequestUnanswered_CAUSE_UNKNOWN_VERSION, fmt.Sprintf("the request uses protocol version %d, but this agent uses version %d: run the same release on all nodes", e.GetVersion(), envelope.Version))
	case !slices.Contains([]messages.EnvelopeKind{
		messages.EnvelopeKind_ENVELOPE_KIND_COMMIT_CHANGES, messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY, messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX,
		messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT,
	}, e.GetKind()):
		return no(messages.RequestUnanswered_CAUSE_UNKNOWN_KIND, fmt.Sprintf("this agent does not support request kind %d: run the same release on all nodes", e.GetKind()))
	case !r.Leads && r.Leader == "":
		return no(messages.RequestUnanswered_CAUSE_NOT_LEADER, "not the leader; no leader is known")
	case !r.Leads:
		return []effect{unanswered(from, messages.RequestUnanswered_CAUSE_NOT_LEADER, "not the leader; the leader is "+r.Leader, r.Leader)}
	case s.underWay[from.node] >= most(e):
		return no(messages.RequestUnanswered_CAUSE_BUSY, fmt.Sprintf("%d requests from this node are already pending", most(e)))
	}
	switch e.GetKind() {
	case messages.EnvelopeKind_ENVELOPE_KIND_SYNC_REGISTRY:
		s.syncs++
		id := "sync " + s.life + " " + strconv.FormatUint(s.syncs, 10)
		return s.hand(from, id, &command.Commit{ID: id, Author: command.Author{Actor: "gate"}}, true)
	case messages.EnvelopeKind_ENVELOPE_KIND_GET_READ_INDEX:
		s.underWay[from.node]++
		return []effect{read{from}}
	case messages.EnvelopeKind_ENVELOPE_KIND_SEND_HEARTBEAT:
		return s.beat(from, envelope.DecodeFault(e.GetBody()))
	}
	commit, err := envelope.DecodeCommit(e.GetBody())
	if err != nil {
		return no(messages.RequestUnanswered_CAUSE_MALFORMED, err.Error())
	}
	who := envelope.Sender(e)
	if err := s.authorize(who, commit.Changes...); err != nil {
		err = final(err)
		todo := []effect{committed(from, &command.Committed{ID: commit.ID, Err: err})}
		if apierrors.IsForbidden(err) && !s.warned[from.node] { // else it is only behind
			s.warned[from.node] = true
			todo = append(todo, refused{from.node, err})
		}
		return todo
	}
	id := commit.ID
	commit.ID = bound(who, id)
	commit.Author.Node = who.Node
	if a := commit.Author; !who.Server { // it speaks for no user, and the journal keeps who has written
		commit.Author = command.Author{Actor: cmp.Or(a.Actor, a.User), Node: who.Node, Trace: a.Trace}
	}
	return s.hand(from, id, commit, false)
}

func most(e *messages.Envelope) int {
	if e.GetServer() {
		return underWayMax
	}
	return ownMax
}

// bound is the ID of a machine's command as the registry knows it: of another
// machine the same is another. Servers ask for clients, who may come by another
// of them the next time, or by the one that leads.
func bound(who pki.Identity, id string) string {
	if who.Server {
		return id
	}
	return who.Machine + " " + id
}

// beat hands a heartbeat on. Of several from one machine the last is answered.
func (s *state) beat(from asker, fault liveness.Fault) []effect {
	delete(s.beating, s.last[from.node])
	s.beats++
	s.beating[s.beats], s.last[from.node] = from, s.beats
	return []effect{beat{liveness.Heartbeat{Node: from.node, Number: s.beats, Fault: fault}}}
}

// heard brings the answer to a heartbeat to the machine that sent it.
func (s *state) heard(m liveness.Heard) []effect {
	from, ok := s.beating[m.Number]
	if !ok {
		return nil
	}
	delete(s.beating, m.Number)
	delete(s.last, from.node)
	return []effect{answer{from.node, envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_HEARTBEAT_HEARD, from.id, envelope.EncodeHeard(m))}}
}

// hand gives the registry a command that the asker knows by id. One that it has
// already gets one answer for all: two could differ, "try again" beside "written".
func (s *state) hand(from asker, id string, c *command.Commit, sync bool) []effect {
	s.underWay[from.node]++
	if w := s.commits[c.ID]; w != nil {
		w.askers = append(w.askers, from)
		return nil
	}
	s.commits[c.ID] = &waiting{id: id, askers: []asker{from}, sync: sync}
	return []effect{hand{c}}
}

// committed brings the registry's answer to who waits for it. sequence is what
// the leader's replica has applied by now.
func (s *state) committed(m *command.Committed, sequence uint64) (todo []effect) {
	w := s.commits[m.ID]
	if w == nil {
		return nil
	}
	for _, from := range w.askers {
		switch {
		case !w.sync:
			todo = append(todo, committed(from, &command.Committed{ID: w.id, Results: m.Results, Err: m.Err}))
		case m.Err == nil:
			todo = append(todo, answer{from.node, envelope.Reached(from.id, sequence)})
		default:
			todo = append(todo, unanswered(from, messages.RequestUnanswered_CAUSE_UNAVAILABLE, m.Err.Error(), ""))
		}
	}
	return append(todo, s.forgotten(m.ID)...)
}

// unheard takes word that there is no registry: whether it took what it was
// handed before is not known.
func (s *state) unheard() (todo []effect) {
	for _, id := range slices.Sorted(maps.Keys(s.commits)) {
		todo = append(todo, s.committed(&command.Committed{ID: id, Err: fmt.Errorf("%w: the leader's write actor stopped", journal.ErrUnknownOutcome)}, 0)...)
	}
	return todo
}

// forgotten ends the wait for the registry.
func (s *state) forgotten(id string) []effect {
	w := s.commits[id]
	if w == nil {
		return nil
	}
	delete(s.commits, id)
	for _, from := range w.askers {
		s.done(from)
	}
	return []effect{settled{id}}
}

// indexRead answers who asked for a read's sequence.
func (s *state) indexRead(m indexRead) []effect {
	s.done(m.from)
	if m.err != nil {
		return []effect{unanswered(m.from, messages.RequestUnanswered_CAUSE_UNAVAILABLE, m.err.Error(), "")}
	}
	return []effect{answer{m.from.node, envelope.Reached(m.from.id, m.sequence)}}
}

func (s *state) done(from asker) {
	if s.underWay[from.node]--; s.underWay[from.node] == 0 {
		delete(s.underWay, from.node)
	}
}

func unanswered(to asker, cause messages.RequestUnanswered_Cause, reason, leader string) answer {
	return answer{to.node, envelope.Unanswered(to.id, cause, reason, leader)}
}

func committed(to asker, m *command.Committed) answer {
	return answer{to.node, envelope.Answer(messages.EnvelopeKind_ENVELOPE_KIND_CHANGES_COMMITTED, to.id, envelope.EncodeCommitted(m))}
}

// final is an API error in any case, which who asked takes as its answer.
func final(err error) error {
	if status := apierrors.APIStatus(nil); errors.As(err, &status) {
		return err
	}
	return apierrors.NewForbidden(schema.GroupResource{}, "", err)
}
