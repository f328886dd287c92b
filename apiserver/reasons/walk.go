package reasons

import (
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxDepth             = 12  // of a chain of causes
	maxQueries           = 200 // per object
	maxConcurrentQueries = 16
)

// walk resolves a tree of reasons, breadth first. An open reason is a reference to an actor or object that has not
// been queried yet.
type walk struct {
	*inquiry
	localOnly   bool // query only this node's actors, and leave the other reasons open
	seen        map[question]bool
	queriesLeft int
}

// question is a query to an actor about an object. An empty actor means the one that manages the object.
type question struct {
	node, actor string
	about       api.Key
}

func questionFor(r *messages.Reason) question { return question{r.Node, r.Actor, why.KeyOf(r)} }

// askActors resolves r, an open reason, with what the actors report about it and, recursively, about its causes.
func (q *inquiry) askActors(r *messages.Reason) *messages.Reason {
	key := why.KeyOf(r)
	(&walk{inquiry: q}).run(r)
	if why.Open(r) {
		r = why.Object(key)
		proto.Merge(r, why.Silent(catalog.StatusUnknown, "has an unknown status: its actors did not respond in time"))
	}
	judge.Prune(r)
	return r
}

// run resolves the open reasons in root, and those in the responses.
func (w *walk) run(root *messages.Reason) {
	w.seen, w.queriesLeft = map[question]bool{}, maxQueries
	open := w.nextUnresolved([]*messages.Reason{root})
	for depth := 0; len(open) > 0 && depth < maxDepth && w.ctx.Err() == nil; depth++ {
		w.askAll(open)
		open = w.nextUnresolved(open)
	}
}

// nextUnresolved returns the open reasons to query next. Only Services repeat a question, so cycles terminate.
func (w *walk) nextUnresolved(answered []*messages.Reason) (open []*messages.Reason) {
	var visit func(r *messages.Reason)
	visit = func(r *messages.Reason) {
		if !why.Open(r) {
			for _, c := range r.Causes {
				if r.Resource == "services" && c.Resource == "pods" { // Services can share the pods that decide their severity
					delete(w.seen, questionFor(c))
				}
				visit(c)
			}
			return
		}
		onOtherNode := r.Node != "" && r.Node != w.deps.Node
		if w.localOnly && (r.Actor == "" || onOtherNode) {
			return
		}
		if q := questionFor(r); w.queriesLeft > 0 && !w.seen[q] {
			w.seen[q] = true
			w.queriesLeft--
			open = append(open, r)
		}
	}
	for _, r := range answered {
		visit(r)
	}
	return open
}

// askAll resolves open reasons, concurrently unless Deps.InTurn is set.
func (w *walk) askAll(open []*messages.Reason) {
	answers := make([]*messages.Reason, len(open))
	var asking querygroup.Group
	asking.SetLimit(maxConcurrentQueries)
	for i, r := range open {
		if w.deps.InTurn {
			answers[i] = w.answer(r)
		} else {
			asking.Go(func() { answers[i] = w.answer(r) })
		}
	}
	asking.Wait()
	for i, r := range open {
		w.resolve(r, answers[i])
	}
}

// resolve replaces an open reason with the actor's response. It keeps the reason's object unless the response names
// one.
func (w *walk) resolve(r, answer *messages.Reason) {
	about, causes := why.KeyOf(r), r.Causes
	if r.Actor == "" && answer.State != rule.Unknown {
		v := w.view.Recording()
		v.Reason = answer
		for _, f := range rule.Run(w.rules, rule.Answer, v, v.Public().Object(about)) {
			amend(f)
		}
	}
	proto.Reset(r)
	proto.Merge(r, answer)
	r.Causes = append(r.Causes, causes...)
	if why.KeyOf(r) == (api.Key{}) {
		r.Resource, r.Namespace, r.Name = about.Resource, about.Namespace, about.Name
	}
}

// answer queries the actor that r names. If r names only an object, it tries these actors on the leader: the
// object's own, then that of the embedded Kubernetes controllers (or of the pods without an actor), then the garbage
// collector.
func (w *walk) answer(r *messages.Reason) *messages.Reason {
	q := questionFor(r)
	if q.actor != "" {
		return w.query(q)
	}
	leader := w.deps.Leader()
	if leader == "" {
		return why.Silent(catalog.NoLeader, "has an unknown status: there is no leader, and electing one requires a quorum of servers")
	}
	own := question{leader, ownActor(q.about), q.about}
	if a, err := w.Ask(leader, own.actor, q.about); !errors.Is(err, supervise.ErrUnknown) {
		return reasonFrom(a, err, own)
	}
	others := question{leader, why.Guests, q.about}
	if q.about.Resource == "pods" {
		others.actor = why.Dormant
	}
	if a, err := w.Ask(leader, others.actor, q.about); a != nil && err == nil {
		return a
	}
	return w.query(question{leader, why.Garbage, q.about})
}

func (w *walk) query(q question) *messages.Reason {
	if q.node == "" {
		q.node = w.deps.Node
	}
	a, err := w.Ask(q.node, q.actor, q.about)
	return reasonFrom(a, err, q)
}

// reasonFrom attributes the response a to its actor and node, or returns a reason that explains why there is no
// response.
func reasonFrom(a *messages.Reason, err error, q question) *messages.Reason {
	switch {
	case errors.Is(err, supervise.ErrUnknown):
		a = why.Waiting(catalog.ActorStarting, "is waiting for its actor%s to start", phrase.Admin(" "+q.actor, ""))
	case err != nil:
		a = why.Silent(catalog.AgentUnreachable, "has an unknown status: it is managed on node %s, which is not responding%s", q.node, phrase.Admin(": "+err.Error(), ""))
	case a == nil:
		a = why.Done("waits for nothing that Troupe tracks")
	}
	if !why.Open(a) {
		a.Actor = q.actor
	}
	// An older agent sends plain text, which cannot be redacted and is therefore shown only to administrators.
	restrictUntyped(a)
	setDefaultNode(a, q.node)
	return a
}

// setDefaultNode sets node on the reasons in r that have none, except on open references to objects.
func setDefaultNode(r *messages.Reason, node string) {
	if r.Node == "" && (r.Actor != "" || !why.Open(r)) {
		r.Node = node
	}
	for _, c := range r.Causes {
		setDefaultNode(c, node)
	}
}

// ownActor returns the path of the control tree's actor for an object. It exists only for kinds with one actor per
// object.
func ownActor(key api.Key) string {
	resource, _, _ := strings.Cut(key.Resource, ".")
	name := key.Name
	if key.Namespace != "" {
		name = key.Namespace + "." + key.Name
	}
	return fmt.Sprintf("control/controllers/%s/%s", resource, name)
}
