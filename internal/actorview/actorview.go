// Package actorview groups and describes actors in the same way for "troupe actors" and the dashboard.
package actorview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/messages"
)

// ControlTree is the root of the supervision tree that runs only on the leader.
const ControlTree = "control"

// OutlineKey is the gRPC metadata key that reduces the result of ListActors to what a worker node is authorized to see.
const OutlineKey = "troupe-outline"

// The values of [OutlineKey].
const (
	OutlineActors = "actors" // each actor has only its node, kind, state and restarts
	OutlineNodes  = "nodes"  // each entry has only the name of a node, because a worker's socket cannot list Nodes
)

// InControlTree reports whether path is [ControlTree] or one of its descendants.
func InControlTree(path string) bool {
	root, _, _ := strings.Cut(path, "/")
	return root == ControlTree
}

// IsFamilyMember reports whether the supervisor of a is a family, which has one child per object.
// The kind of such a child has * in place of its name, as in node/pods/*.
func IsFamilyMember(a *messages.Actor) bool { return strings.HasSuffix(a.Kind, "/*") }

// CountStates returns a text such as "1 Failed, 57 Running".
func CountStates(actors []*messages.Actor) string {
	counts := map[string]int{}
	for _, a := range actors {
		counts[a.State]++
	}
	var parts []string
	for _, state := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%d %s", counts[state], state))
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

// RestartLimit returns a text such as "5 in 10m".
func RestartLimit(s *messages.ActorSupervision) string {
	return fmt.Sprintf("%d in %s", s.RestartLimit, duration.HumanDuration(s.Period.AsDuration()))
}

// limitActions describe what happens when an actor exceeds its restart limit.
var limitActions = map[messages.ActorLimitAction]string{
	messages.ActorLimitAction_ACTOR_LIMIT_ACTION_ESCALATE: "its supervisor fails",
	messages.ActorLimitAction_ACTOR_LIMIT_ACTION_SUSPEND:  "it is retried with a growing delay",
	messages.ActorLimitAction_ACTOR_LIMIT_ACTION_EXIT:     "the agent exits",
}

// RestartBudget describes the restart limit, how much of it is left, and what happens beyond it.
func RestartBudget(s *messages.ActorSupervision) string {
	return fmt.Sprintf("%s, %d left; then %s", RestartLimit(s), s.RestartsLeft, limitActions[s.AtLimit])
}

// Pending describes a call or a timer that an actor waits for.
func Pending(p *messages.ActorPending, now time.Time) string {
	if p.Due != nil {
		return p.What + " " + Due(p.Due, now)
	}
	return p.What + " for " + Elapsed(p.Since, now)
}

// Elapsed formats the time since t, which is from another host's clock and so can be in the future.
func Elapsed(t *timestamppb.Timestamp, now time.Time) string {
	return duration.HumanDuration(max(0, now.Sub(t.AsTime())))
}

// Due formats a timer's deadline. The timers of a suspended actor become overdue.
func Due(t *timestamppb.Timestamp, now time.Time) string {
	if t.AsTime().Before(now) {
		return "overdue by " + Elapsed(t, now)
	}
	return "in " + duration.HumanDuration(t.AsTime().Sub(now))
}
