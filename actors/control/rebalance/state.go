// Package rebalance moves pods. It starts a replacement on another node, and evicts the original once the
// replacement is available. A move has one of two triggers: rebalancing evens out the load of nodes, as the
// ConfigMap of package api/rebalance requests, and a trial tests whether a failing pod works on another node.
// It is one actor, in the control loop of package reconcile.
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

// Config holds the rebalancer's dependencies.
type Config struct {
	Hub   *journal.Hub
	Plan  rebalance.Planner
	Evict Evict
	// OtherNode returns the node for the trial of a failing pod, or "" if there is none. Nil turns trials off.
	OtherNode func(*corev1.Pod) string
	// Obstacles says why OtherNode has found no node. It is optional.
	Obstacles func(*corev1.Pod) string
}

// Resources returns the resources whose changes must wake the decider.
func (c Config) Resources() []string {
	if c.OtherNode == nil {
		return []string{api.ConfigMaps}
	}
	return []string{api.ConfigMaps, "pods", "events"}
}

// NewDecider creates the rebalancer's decider.
func (c Config) NewDecider(mailbox.Work) reconcile.Decider {
	return &state{
		hub: c.Hub, plan: c.Plan, evict: c.Evict, otherNode: c.OtherNode, obstacles: c.Obstacles,
		lastFailure: map[types.UID]time.Time{}, nextTrial: map[types.UID]time.Time{},
	}
}

// New returns the constructor of a decider without trials, which must be woken by ConfigMap changes.
func New(hub *journal.Hub, plan rebalance.Planner, evict Evict) func(mailbox.Work) reconcile.Decider {
	return Config{Hub: hub, Plan: plan, Evict: evict}.NewDecider
}

type state struct {
	hub       *journal.Hub // this node's replica of the cluster state
	plan      rebalance.Planner
	evict     Evict
	otherNode func(*corev1.Pod) string // nil: trials are turned off
	obstacles func(*corev1.Pod) string

	recovered bool // moves and trials include those of the previous leader

	run         *rebalance.Report       // nil if no run is active; its ID is empty for an automatic run
	moves       []*move                 // in progress
	lastFailure map[types.UID]time.Time // when a move last failed, by the pod's owner
	// nextCheck is when the automatic policy next compares the loads.
	nextCheck time.Time

	history   failureHistory
	queue     trialQueue
	trials    []*move                 // in progress
	nextTrial map[types.UID]time.Time // the earliest start of the next trial, by workload
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	if !s.recovered {
		s.moves = recoverMoves(s.hub)
		s.recoverTrials(now)
		s.recovered = true
	}
	if changes := s.advanceTrials(now); len(changes) > 0 {
		return reconcile.Decision{Changes: changes}
	}
	decision := s.decideRun(now)
	if len(decision.Changes) > 0 {
		return decision
	}
	decision.Task = s.nextEviction(now)
	if len(s.trials) > 0 && (decision.Again == 0 || decision.Again > trialPollInterval) {
		decision.Again = trialPollInterval
	}
	return decision
}

// decideRun takes the next step of a requested or automatic rebalancing.
func (s *state) decideRun(now time.Time) reconcile.Decision {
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
