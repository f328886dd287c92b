package reasons

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/judge"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// The limits of "troupe why" without an object.
const (
	maxListed         = 50  // rows
	maxExamined       = 200 // suspects
	maxListedServices = 200 // Services that seem healthy and are checked all the same
	maxHintObjects    = 50  // other objects that seem healthy
)

// ListReasons implements [messages.WhyServer].
func (s *Server) ListReasons(ctx context.Context, m *messages.ListReasons) (*messages.ReasonList, error) {
	q, err := s.begin(ctx, view.List)
	if err != nil {
		return nil, err
	}
	defer q.close()
	if err := q.authorizeList(m.Namespace); err != nil {
		return nil, err
	}
	records := q.listable(m.Namespace)
	suspects, services := q.suspects(records, nil)
	if q.ctx.Err() != nil {
		return nil, status.Error(codes.DeadlineExceeded, "the objects could not be examined in time: select one namespace or object")
	}
	list := &messages.ReasonList{More: int64(max(len(suspects)-maxExamined, 0)), Unchecked: int64(max(len(services)-maxListedServices, 0))}
	q.withHints = m.Namespace != "" && len(suspects) <= maxListed
	suspects = fairShare(suspects, maxExamined)
	if m.Namespace == "" && q.viewer.Unrestricted() {
		suspects = slices.Insert(suspects, 0, problem.Cluster)
	}
	keys := slices.Concat(suspects, fairShare(services, maxListedServices))
	explained := q.explainAll(append(keys, q.hintCandidates(records, keys)...))
	var all []*messages.Reason
	for i, r := range explained {
		switch {
		case i >= len(keys) && rule.IsProblem(r): // notifications would not agree
		case i >= len(suspects) && r.State == rule.Unknown:
			list.Unchecked++
		case i >= maxListed && r.Code == catalog.StatusUnknown: // time ran out
			list.More++
		default:
			all = append(all, r)
		}
	}
	all = judge.Distinct(q.view, all)
	list.Reasons = mostSevere(all)
	for _, r := range all {
		isMereHint := !rule.IsProblem(r) && !slices.Contains(suspects, why.KeyOf(r))
		if !isMereHint && !slices.Contains(list.Reasons, r) { // More makes --exit-code fail
			list.More++
		}
	}
	if len(all) == 0 && s.deps.Leader() == "" { // the replica may be stale
		return nil, status.Error(codes.FailedPrecondition, `cannot tell whether anything is waiting: there is no leader, and electing one requires a quorum of servers; an administrator can check them with "troupe members"`)
	}
	shortenNames(list.Reasons)
	if q.viewer.Unrestricted() {
		list.UnobservedNodes = int64(q.view.CountUnobserved(q.view.NodeNames()))
	}
	list.Gaps = q.gaps()
	return list, nil
}

// mostSevere selects the rows of a list. Hints get only the places that no namespace needs for a problem.
func mostSevere(worstFirst []*messages.Reason) []*messages.Reason {
	var problems, hints []api.Key
	for _, r := range worstFirst {
		if rule.IsProblem(r) {
			problems = append(problems, why.KeyOf(r))
		} else {
			hints = append(hints, why.KeyOf(r))
		}
	}
	selected := fairShare(problems, maxListed)
	selected = append(selected, fairShare(hints, maxListed-len(selected))...)
	return slices.DeleteFunc(slices.Clone(worstFirst), func(r *messages.Reason) bool { return !slices.Contains(selected, why.KeyOf(r)) })
}

var hintResources = slices.Concat(graph.Workloads, []string{"pods", "networkpolicies.networking.k8s.io", "poddisruptionbudgets.policy"})

// hintCandidates returns the objects that a list examines for hints, besides those that it examines anyway.
func (q *inquiry) hintCandidates(records []*journal.Record, examined []api.Key) (keys []api.Key) {
	if !q.withHints {
		return nil
	}
	covered := map[api.Key]bool{}
	for _, key := range examined {
		covered[graph.TopOwner(q.view, key)] = true
	}
	for _, r := range records {
		if slices.Contains(hintResources, r.Key.Resource) && !covered[r.Key] && !graph.HasWorkload(reconcile.Object(r)) {
			keys = append(keys, r.Key)
		}
	}
	return keys[:min(len(keys), maxHintObjects)]
}

// shortenNames keeps extremely long names from making a list too large to send.
func shortenNames(reasons []*messages.Reason) {
	for _, r := range reasons {
		r.Name, r.Actor = safetext.Identifier(r.Name, safetext.MaxMessage), safetext.Identifier(r.Actor, safetext.MaxMessage)
		shortenNames(r.Causes)
		shortenNames(r.Notes)
	}
}

// authorizeList requires permission to list pods: in the namespace, or in at least one if it is empty.
func (q *inquiry) authorizeList(namespace string) error {
	if namespace == "" {
		return q.viewer.RequireSome("pods")
	}
	return q.viewer.Require(api.Key{Resource: "pods", Namespace: namespace})
}
