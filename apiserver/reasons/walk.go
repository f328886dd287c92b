package reasons

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/internal/safetext"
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
	*agents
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

// walk resolves the open reasons in root, and those in the responses.
func (a *agents) walk(ctx context.Context, root *messages.Reason, localOnly bool) {
	w := &walk{agents: a, localOnly: localOnly, seen: map[question]bool{}, queriesLeft: maxQueries}
	nextUnresolved := w.nextUnresolved([]*messages.Reason{root})
	for depth := 0; len(nextUnresolved) > 0 && depth < maxDepth && ctx.Err() == nil; depth++ {
		w.askAll(ctx, nextUnresolved)
		nextUnresolved = w.nextUnresolved(nextUnresolved)
	}
}

// nextUnresolved returns the open reasons to query next. No question is repeated, so cycles terminate.
func (w *walk) nextUnresolved(answered []*messages.Reason) (open []*messages.Reason) {
	var visit func(r *messages.Reason)
	visit = func(r *messages.Reason) {
		if !why.Open(r) {
			for _, c := range r.Causes {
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
func (w *walk) askAll(ctx context.Context, open []*messages.Reason) {
	if w.deps.InTurn {
		for _, r := range open {
			w.resolve(ctx, r)
		}
		return
	}
	var asking errgroup.Group
	asking.SetLimit(maxConcurrentQueries)
	for _, r := range open {
		asking.Go(func() error { w.resolve(ctx, r); return nil })
	}
	_ = asking.Wait() // none returns an error
}

// resolve replaces an open reason with the actor's response. It keeps the reason's object unless the response names
// one.
func (w *walk) resolve(ctx context.Context, r *messages.Reason) {
	about, causes := why.KeyOf(r), r.Causes
	answer := w.answer(ctx, r)
	for _, e := range w.deps.Explainers {
		if e.answer != nil && r.Actor == "" {
			answer = e.answer(w, ctx, about, answer)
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
func (w *walk) answer(ctx context.Context, r *messages.Reason) *messages.Reason {
	q := questionFor(r)
	if q.actor != "" {
		return w.query(ctx, q)
	}
	leader := w.deps.Leader()
	if leader == "" {
		return why.Silent("NoLeader", "has an unknown status: there is no leader, and electing one requires a quorum of servers")
	}
	own := question{leader, w.ownActor(q.about), q.about}
	if a, err := w.agents.ask(ctx, own); !errors.Is(err, supervise.ErrUnknown) {
		return reasonFrom(a, err, own)
	}
	others := question{leader, why.Guests, q.about}
	if q.about.Resource == "pods" {
		others.actor = why.Dormant
	}
	if a, err := w.agents.ask(ctx, others); a != nil && err == nil {
		return reasonFrom(a, nil, others)
	}
	return w.query(ctx, question{leader, why.Garbage, q.about})
}

func (w *walk) query(ctx context.Context, q question) *messages.Reason {
	if q.node == "" {
		q.node = w.deps.Node
	}
	a, err := w.agents.ask(ctx, q)
	return reasonFrom(a, err, q)
}

// reasonFrom attributes the response a to its actor and node, or returns a reason that explains why there is no
// response.
func reasonFrom(a *messages.Reason, err error, q question) *messages.Reason {
	switch {
	case errors.Is(err, supervise.ErrUnknown):
		a = why.Waiting("ActorStarting", "is waiting for its actor%s to start", phrase.Admin(" "+q.actor, ""))
	case err != nil:
		a = why.Silent(agentUnreachable, "has an unknown status: it is managed on node %s, which is not responding%s", q.node, phrase.Admin(": "+err.Error(), ""))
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
func (w *walk) ownActor(key api.Key) string {
	for _, e := range w.deps.Explainers {
		if e.actor != nil && e.actor(key) != "" {
			return e.actor(key)
		}
	}
	resource, _, _ := strings.Cut(key.Resource, ".")
	name := key.Name
	if key.Namespace != "" {
		name = key.Namespace + "." + key.Name
	}
	return fmt.Sprintf("control/controllers/%s/%s", resource, name)
}

// rollUpCauses drops the causes that are done or unresolved, and sorts the rest, worst first. A reason
// inherits the highest severity of its causes, and is stuck if it waits for a stuck or silent one.
func rollUpCauses(r *messages.Reason) {
	if why.Open(r) {
		return
	}
	r.Subject, r.Text = safetext.Sentence(subject(r), safetext.MaxName), printableLine(r.Text)
	for _, c := range slices.Concat(r.Causes, r.Notes) {
		rollUpCauses(c)
	}
	r.Causes = slices.DeleteFunc(r.Causes, func(c *messages.Reason) bool {
		return why.Open(c) || c.State == messages.ReasonState_REASON_STATE_DONE
	})
	for _, c := range r.Causes {
		if hasOtherReadyPods(r, c) { // before r inherits the severity, which is never lowered again
			limitToWarning(c)
		}
		r.Severity = max(r.Severity, c.Severity)
	}
	slices.SortStableFunc(r.Causes, worstFirst)
	inheritsSince := r.Since == nil || r.Code == "PodsNotReady" || r.Code == "NoReadyEndpoints"
	if len(r.Causes) > 0 && r.Causes[0].Since != nil && inheritsSince {
		r.Since = r.Causes[0].Since // the owner knows only when its pods were created
	}
	if r.State == messages.ReasonState_REASON_STATE_WAITING && slices.ContainsFunc(r.Causes, func(c *messages.Reason) bool { return stateRank(c) > 1 }) {
		r.State = messages.ReasonState_REASON_STATE_STUCK
	}
}

// printableLine returns text as the text of a reason shows it.
func printableLine(text string) string { return safetext.Sentence(text, safetext.MaxMessage) }

func worstFirst(a, b *messages.Reason) int {
	return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(stateRank(b), stateRank(a)))
}

// stateRank ranks the state of r for sorting. A rank above 1 is worse than a normal wait.
func stateRank(r *messages.Reason) int {
	switch r.State {
	case messages.ReasonState_REASON_STATE_STUCK:
		return 3
	case messages.ReasonState_REASON_STATE_SILENT:
		return 2
	case messages.ReasonState_REASON_STATE_WAITING:
		return 1
	}
	return 0
}

func subject(r *messages.Reason) string {
	if r.Resource == "" {
		return r.Name
	}
	return why.Kind(r.Resource) + " " + r.Name
}
