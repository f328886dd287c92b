// Package rebalance evens out the load of nodes, on request or automatically. It moves a pod by
// starting a replacement on another node and evicting the original once the replacement is
// available. It is one actor, in the control loop of package reconcile, and does nothing while the
// ConfigMap of package api/rebalance is absent.
package rebalance

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/rebalance"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	component = "rebalancer"

	maxConcurrent = 10                     // moves, each of another owner
	pollInterval  = 100 * time.Millisecond // while pods are moving

	autoInterval  = time.Minute
	autoTolerance = 0.2
	// autoSettle is how long a node or pod must have been ready before the automatic policy uses it.
	autoSettle = 2 * time.Minute
	// autoBackoff is how long the automatic policy leaves a workload alone after a failed move.
	autoBackoff = time.Hour
)

var configKey = api.Key{Resource: api.ConfigMaps, Namespace: rebalance.Namespace, Name: rebalance.Name}

// Evict deletes a pod if its PodDisruptionBudget allows that.
type Evict func(ctx context.Context, pod *corev1.Pod) error

// New returns the constructor of the rebalancer's decider, which must be woken by ConfigMap changes.
func New(hub *journal.Hub, plan rebalance.Planner, evict Evict) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider {
		return &state{hub: hub, plan: plan, evict: evict, lastFailure: map[types.UID]time.Time{}}
	}
}

type state struct {
	hub   *journal.Hub // this node's replica of the cluster state
	plan  rebalance.Planner
	evict Evict

	recovered bool // moves includes those of the previous leader

	run         *rebalance.Report       // nil if no run is active; its ID is empty for an automatic run
	moves       []*move                 // in progress
	lastFailure map[types.UID]time.Time // when a move last failed, by the pod's owner
	// nextCheck is when the automatic policy next compares the loads.
	nextCheck time.Time
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	if !s.recovered {
		s.moves = recoverMoves(s.hub)
		s.recovered = true
	}
	config := journal.MustLookup[*corev1.ConfigMap](s.hub, configKey)
	if config == nil && len(s.moves) == 0 {
		s.run = nil
		return reconcile.Decision{}
	}
	request := rebalance.RequestOf(config)
	automatic := config != nil && config.Data[rebalance.AutomaticKey] == "true"
	if s.run != nil {
		automaticEnded := s.run.ID == "" && (!automatic || request != nil)
		requestEnded := s.run.ID != "" && (request == nil || request.ID != s.run.ID)
		if automaticEnded || requestEnded {
			s.run = nil // it has finished, or was cancelled or superseded; moves in progress still complete
		}
	}
	if s.run == nil && request != nil {
		s.begin(request, rebalance.ReportOf(config), now)
	}
	if request != nil { // an automatic run must not replace the report before the client has read it
		s.nextCheck = now.Add(autoInterval)
	}
	decision := s.advanceMoves(now)
	if len(decision.Changes) > 0 {
		return decision
	}
	autoCheckDue := automatic && len(s.moves) == 0 && !now.Before(s.nextCheck)
	if s.run == nil && autoCheckDue {
		s.run = &rebalance.Report{}
		s.nextCheck = now.Add(autoInterval)
	}
	if s.run != nil && !s.run.Done && len(s.moves) == 0 {
		if decision.Changes = s.nextRound(now); len(decision.Changes) > 0 {
			return decision
		}
	}
	decision.Changes = s.publish(config)
	if len(decision.Changes) == 0 && s.run != nil && s.run.Done {
		s.run = nil
	}
	switch {
	case len(s.moves) > 0:
		decision.Again = pollInterval
	case automatic:
		decision.Again = max(s.nextCheck.Sub(now), pollInterval)
	}
	return decision
}

// begin starts a requested run, or resumes the one that the previous leader reported.
func (s *state) begin(request *rebalance.Request, stored *rebalance.Report, now time.Time) {
	clear(s.lastFailure)
	switch {
	case request.DryRun:
		s.run = &rebalance.Report{ID: request.ID} // set first, because s.policy reads the ID
		*s.run = s.plan(s.policy(now, rebalance.MaxMoves))
		s.run.ID, s.run.Done = request.ID, true
	case stored != nil && stored.ID == request.ID:
		s.run = stored
	default:
		s.run = &rebalance.Report{ID: request.ID}
	}
}

// nextRound starts the next moves of the plan that do not depend on each other, or ends the run.
func (s *state) nextRound(now time.Time) (changes []command.Change) {
	plan := s.plan(s.policy(now, min(maxConcurrent, rebalance.MaxMoves-len(s.run.Moves))))
	// The report keeps each node's load from before the run's first round.
	for i, node := range plan.Nodes {
		if at := slices.IndexFunc(s.run.Nodes, func(n rebalance.Node) bool { return n.Name == node.Name }); at >= 0 {
			plan.Nodes[i].Before = s.run.Nodes[at].Before
		}
	}
	s.run.Nodes, s.run.Pinned = plan.Nodes, plan.Pinned
	for _, planned := range plan.Moves {
		m, create := s.newMove(planned, now)
		// Each planned move assumes the earlier ones, so the round ends at the first that cannot start: its pod or
		// owner is gone, its workload is already moving a pod, or a pod has yet to leave its target node.
		if m == nil || slices.ContainsFunc(s.moves, func(other *move) bool { return other.owner == m.owner || other.From == m.To }) {
			break
		}
		s.moves = append(s.moves, m)
		changes = append(changes, create)
	}
	s.run.Done = len(changes) == 0
	return changes
}

// publish stores the run's report, and removes its request once it is done. An automatic run that
// has moved nothing leaves no trace.
func (s *state) publish(config *corev1.ConfigMap) []command.Change {
	if s.run == nil || s.run.ID == "" && len(s.run.Moves) == 0 {
		return nil
	}
	updated := config.DeepCopy()
	rebalance.Set(updated, rebalance.ReportKey, s.run)
	if s.run.Done && s.run.ID != "" {
		delete(updated.Data, rebalance.RequestKey)
	}
	if api.Same(config, updated) {
		return nil
	}
	return []command.Change{command.Replace(config, updated)}
}
