package agentapi

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/internal/actorview"
	"github.com/troupe-sh/troupe/messages"
)

// ListActors implements [messages.AgentServer].
func (s *Server) ListActors(ctx context.Context, q *messages.ListActors) (*messages.ActorList, error) {
	matches, err := pathMatcher(q.GetMatch())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	requested := requestedOutline(ctx)
	if requested == actorview.OutlineNodes {
		return s.outlineNodes(), nil
	}
	var found []supervise.Status
	for _, t := range s.deps.Trees() {
		for _, a := range t.Actors() {
			if requested != "" {
				a = outline(a) // before the filter, which would otherwise confirm a guessed name
			}
			if matches(a.Path) {
				found = append(found, a)
			}
		}
	}
	if n := q.GetHottest(); n > 0 {
		found = hottest(found, int(min(n, int64(len(found)))))
	}
	slices.SortFunc(found, func(a, b supervise.Status) int { return strings.Compare(a.Path, b.Path) })
	l := &messages.ActorList{Actors: make([]*messages.Actor, len(found))}
	for i, a := range found {
		l.Actors[i] = toActor(a)
		l.Actors[i].Node = s.deps.Version.GetNode()
	}
	return l, nil
}

// pathMatcher returns a filter for actor paths. match is a substring, or a glob with * and **.
func pathMatcher(match string) (func(path string) bool, error) {
	if !strings.Contains(match, "*") {
		return func(path string) bool { return strings.Contains(path, match) }, nil
	}
	// Escape everything, then turn the escaped wildcards into their expressions.
	wildcards := strings.NewReplacer(`\*\*`, ".*", `\*`, "[^/]*")
	pattern := wildcards.Replace(regexp.QuoteMeta(match))
	compiled, err := regexp.Compile("^" + pattern + "$")
	if err != nil {
		return nil, fmt.Errorf("match %q: %w", match, err)
	}
	return compiled.MatchString, nil
}

// hottest returns the union of the top n actors by oldest queued message, mailbox length, slowest message,
// restarts and oldest call. Zero values do not count.
func hottest(all []supervise.Status, n int) []supervise.Status {
	hot := map[string]supervise.Status{}
	for _, metric := range []func(supervise.Status) int64{
		func(a supervise.Status) int64 { return int64(a.Oldest) },
		func(a supervise.Status) int64 { return int64(a.Mailbox) },
		func(a supervise.Status) int64 { return int64(max(a.Slowest, a.HandlingFor)) },
		func(a supervise.Status) int64 { return int64(a.Restarts) },
		oldestCallAge,
	} {
		slices.SortFunc(all, func(a, b supervise.Status) int {
			return cmp.Or(cmp.Compare(metric(b), metric(a)), strings.Compare(a.Path, b.Path))
		})
		for _, a := range all[:n] {
			if metric(a) > 0 {
				hot[a.Path] = a
			}
		}
	}
	return slices.Collect(maps.Values(hot))
}

func oldestCallAge(a supervise.Status) int64 {
	if a.OldestCall == nil {
		return 0
	}
	return int64(a.OldestCall.Age)
}

var limitActions = map[supervise.LimitAction]messages.ActorLimitAction{
	supervise.Escalate: messages.ActorLimitAction_ACTOR_LIMIT_ACTION_ESCALATE,
	supervise.Suspend:  messages.ActorLimitAction_ACTOR_LIMIT_ACTION_SUSPEND,
	supervise.FailTree: messages.ActorLimitAction_ACTOR_LIMIT_ACTION_EXIT,
}

func toActor(a supervise.Status) *messages.Actor {
	m := &messages.Actor{
		Path: a.Path, Kind: a.Kind, Why: a.Why, State: string(a.State),
		Mailbox: int64(a.Mailbox), Oldest: toDuration(a.Oldest),
		Handled: int64(a.Handled), Busy: toDuration(a.Busy), Slowest: toDuration(a.Slowest), SlowestMessage: a.SlowestMessage,
		Handling: a.Handling, HandlingFor: toDuration(a.HandlingFor),
		Restarts: int64(a.Restarts), LastFailure: a.LastFailure, LastFailureTime: why.Time(a.LastFailureAt),
		LastMessage: a.LastMessage, LastStack: a.LastStack, RetryTime: why.Time(a.RetryAt),
	}
	if s := a.Supervision; s.Supervisor != "" {
		m.Supervision = &messages.ActorSupervision{
			Supervisor: s.Supervisor, Strategy: s.Strategy.String(), RestartLimit: int64(s.Budget.Restarts), Period: toDuration(s.Budget.Within),
			RestartsLeft: int64(s.RestartsLeft), AtLimit: limitActions[s.AtLimit],
		}
	}
	if c := a.OldestCall; c != nil {
		m.OldestCall = &messages.ActorCall{Name: c.Name, Age: toDuration(c.Age), Overdue: c.Overdue}
	}
	for _, f := range a.RecentFailures {
		m.RecentFailures = append(m.RecentFailures, &messages.ActorFailure{Time: why.Time(f.At), Reason: f.Reason, Message: f.Message})
	}
	for _, p := range a.Pending {
		m.Pending = append(m.Pending, &messages.ActorPending{What: p.What, Since: why.Time(p.Since), Due: why.Time(p.Due)})
	}
	return m
}

func toDuration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}
