// Package clusterroles computes the rules of aggregated ClusterRoles from their
// aggregationRule. It is a Follower in the control loop of package reconcile.
package clusterroles

import (
	"slices"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Resource is the resource that the controller watches.
const Resource = "clusterroles.rbac.authorization.k8s.io"

// New returns the controller's Decider factory.
func New(hub *journal.Hub) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{hub: hub} }
}

type state struct {
	hub   *journal.Hub // this node's replica of the cluster state
	stale bool         // a role has changed since the last reconcile
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() { s.stale = true }

// Changed implements [reconcile.Follower].
func (s *state) Changed([]journal.Changed) { s.stale = true }

// Decide implements [reconcile.Decider].
func (s *state) Decide(time.Time) (d reconcile.Decision) {
	if !s.stale {
		return d
	}
	var roles []*rbacv1.ClusterRole // sorted by name
	for _, record := range s.hub.List(Resource, "") {
		if o, err := record.Peek(); err == nil { // Peek does not cache the decoded role, which is rarely needed
			roles = append(roles, o.(*rbacv1.ClusterRole))
		}
	}
	for _, r := range roles {
		if r.AggregationRule == nil || r.DeletionTimestamp != nil {
			continue
		}
		if rules := aggregateRules(r, roles); !equality.Semantic.DeepEqual(rules, r.Rules) {
			changed := r.DeepCopy()
			changed.Rules = rules
			d.Changes = append(d.Changes, command.Replace(r, changed))
		}
	}
	s.stale = len(d.Changes) > 0 // an aggregated role may itself be aggregated into another
	return d
}

// aggregateRules returns the rules of all roles that r selects, without duplicates.
func aggregateRules(r *rbacv1.ClusterRole, all []*rbacv1.ClusterRole) (rules []rbacv1.PolicyRule) {
	for _, selector := range r.AggregationRule.ClusterRoleSelectors {
		wanted, err := metav1.LabelSelectorAsSelector(&selector)
		if err != nil {
			continue // validation rejects invalid selectors
		}
		for _, part := range all {
			if part.Name == r.Name || !wanted.Matches(labels.Set(part.Labels)) {
				continue
			}
			for _, rule := range part.Rules {
				if !slices.ContainsFunc(rules, func(has rbacv1.PolicyRule) bool { return equality.Semantic.DeepEqual(has, rule) }) {
					rules = append(rules, rule)
				}
			}
		}
	}
	return rules
}
