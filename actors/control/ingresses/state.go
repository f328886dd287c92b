// Package ingresses maintains the status of each Ingress that the built-in ingress serves, and
// reports conflicts and unsupported settings in events and in "troupe why". It has one actor per
// Ingress, run by package reconcile.
package ingresses

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

const (
	component = "ingress-controller"
	// serviceWait is how long an Ingress may lack a Service or a Middleware before that is an event, because
	// manifests are applied in any order.
	serviceWait = 10 * time.Second
)

// Controller holds what the actors of all Ingresses share.
type Controller struct {
	hub     *journal.Hub          // this node's replica of the cluster state
	tracker *ingressindex.Tracker // indexes the Ingresses by host, path and referenced object
}

// NewController returns the controller of the Ingresses in hub.
func NewController(hub *journal.Hub) Controller { return Controller{hub, ingressindex.New(hub)} }

// Decider returns the constructor of the decider for one Ingress.
func (c Controller) Decider(key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &state{Controller: c, key: key} }
}

type state struct {
	Controller
	key      api.Key
	reported map[ingress.Problem]bool // the current problems that already have an Event
	// published is the status that this actor last wrote or found correct; nil if there was none.
	published *networkingv1.IngressLoadBalancerStatus
}

// assessment is the current situation of an Ingress.
type assessment struct {
	ing      *networkingv1.Ingress
	served   bool                // by the built-in ingress
	classes  ingressapi.ClassSet // a copy, and only if the Ingress is not served
	nodes    nodeSummary
	problems []ingress.Problem
}

// assess returns false if the Ingress does not exist.
func (s *state) assess() (a assessment, ok bool) {
	a.ing = journal.MustLookup[*networkingv1.Ingress](s.hub, s.key)
	if a.ing == nil {
		return a, false
	}
	s.tracker.Read(func(state *journal.State, index *ingressapi.Index) {
		a.served = index.Serves(a.ing)
		if a.served {
			a.problems = ingress.Problems(a.ing, index, reconcile.Lookup(s.hub), ingressindex.List(state))
		} else {
			a.classes = maps.Clone(index.Classes())
		}
	})
	if a.served {
		a.nodes = summarizeNodes(s.hub)
		a.problems = slices.Concat(a.problems, a.nodes.problems, a.nodes.policyProblems(s.hub.Snapshot(), s.key.Namespace))
	}
	return a, true
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) (d reconcile.Decision) {
	assessed, ok := s.assess()
	if !ok {
		return d
	}
	d.Changes = s.status(assessed)
	reported := map[ingress.Problem]bool{}
	for _, p := range assessed.problems {
		if left := assessed.ing.CreationTimestamp.Add(serviceWait).Sub(now); p.Transient() && left > 0 {
			d.Again = left
			continue
		}
		if !s.reported[p] && !reported[p] {
			// Only create Events, so that a new leader does not repeat them. Two problems can map to the same Event if
			// their messages omit the name of the conflicting object.
			e := command.Event(assessed.ing, reconcile.Lookup(s.hub), component, "", corev1.EventTypeWarning, p.Reason, p.Message.In(assessed.ing.Namespace), now)
			if e.Op == command.Create && !slices.ContainsFunc(d.Changes, func(c command.Change) bool { return c.Key == e.Key }) {
				d.Changes = append(d.Changes, e)
			}
		}
		reported[p] = true
	}
	s.reported = reported
	return d
}

// status returns the write that the Ingress's status needs, if any.
func (s *state) status(assessed assessment) []command.Change {
	current := assessed.ing.Status.LoadBalancer
	var want networkingv1.IngressLoadBalancerStatus
	if assessed.served {
		want.Ingress = s.addresses(assessed.nodes)
	}
	if equality.Semantic.DeepEqual(current, want) {
		s.published = nil
		if assessed.served {
			s.published = &want
		}
		return nil
	}
	if !s.ownsStatus(assessed, want) {
		return nil
	}
	updated := assessed.ing.DeepCopy()
	updated.Status.LoadBalancer = want
	return []command.Change{{Op: command.Status, Key: s.key, UID: assessed.ing.UID, Version: api.VersionOf(assessed.ing), Object: updated}}
}

// Answered implements [reconcile.Reviewer].
func (s *state) Answered(done []command.Change, results []command.Result, err error) {
	// Decide puts the status write first, if there is one.
	if err != nil || len(done) == 0 || results[0].Err != nil {
		return
	}
	if ing, ok := done[0].Object.(*networkingv1.Ingress); ok {
		s.published = &ing.Status.LoadBalancer
	}
}

// ownsStatus reports whether the status may be replaced. Another controller may be serving an
// Ingress without a class, or may have taken over one that was served here.
func (s *state) ownsStatus(assessed assessment, want networkingv1.IngressLoadBalancerStatus) bool {
	current := assessed.ing.Status.LoadBalancer
	switch {
	case assessed.served && (ingressapi.ClassOf(assessed.ing) != "" || len(current.Ingress) == 0):
		return true
	case s.published != nil && equality.Semantic.DeepEqual(current, *s.published):
		return true
	case !assessed.served || s.published != nil:
		// The Ingress belongs to another controller, or another controller has overwritten this actor's status.
		return false
	}
	// The Ingress has no class, and its status is not from this actor. A previous leader wrote that status if it
	// points to the built-in ingress.
	return slices.ContainsFunc(current.Ingress, func(i networkingv1.IngressLoadBalancerIngress) bool {
		isOwnAddress := assessed.nodes.ownAddresses[i.IP] && !assessed.nodes.hasPortConflict
		return isOwnAddress || slices.ContainsFunc(want.Ingress, func(w networkingv1.IngressLoadBalancerIngress) bool { return w.IP == i.IP })
	})
}
