// Package ingressservice maintains the troupe-ingress Service in kube-system and its EndpointSlices,
// while there is an Ingress or a Gateway to serve. The Service also records which ports the ingress
// keeps on the nodes, and which namespaces had them first. A user's Service of that name is not
// modified. The Decider runs in the control loop of package reconcile.
package ingressservice

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const endpointSlices = "endpointslices.discovery.k8s.io"

// Resources are those that the decider follows.
var Resources = []string{ingressapi.Classes, ingressapi.Ingresses, api.ConfigMaps, "nodes", "services", endpointSlices}

// New returns the constructor of the decider.
func New(hub *journal.Hub, network clusternet.Options) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider {
		return &state{ingresses: ingressindex.New(hub), dualStack: network.DualStack()}
	}
}

type state struct {
	ingresses *ingressindex.Tracker
	dualStack bool

	stale   bool      // something has changed since the last decision
	active  bool      // there is something to serve
	checkAt time.Time // when the exceptions are checked again; zero if there are none
	// unusedSince records when a namespace with an exception (the right to keep using a port of the ingress)
	// stopped requesting that port.
	unusedSince map[ingressnet.Exception]time.Time
}

// Reset implements [reconcile.Follower].
func (s *state) Reset() { s.stale = true }

// Changed implements [reconcile.Follower].
func (s *state) Changed(changes []journal.Changed) {
	s.stale = s.stale || slices.ContainsFunc(changes, s.concerns)
}

func (s *state) concerns(c journal.Changed) bool {
	switch key := cmp.Or(c.New, c.Old).Key; key.Resource {
	case api.ConfigMaps:
		return gatewayapi.IsConfig(key)
	case "services":
		return key == ingressnet.Service
	case endpointSlices:
		return s.active && key.Namespace == ingressnet.Service.Namespace
	case "nodes":
		return s.active && journal.Differ([]journal.Changed{c}, func(o api.Object) string {
			n := o.(*corev1.Node)
			return fmt.Sprint(ingressnet.EndpointOf(clusternet.IPv4, n), ingressnet.EndpointOf(clusternet.IPv6, n), servedPorts(n))
		})
	}
	return true
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) (d reconcile.Decision) {
	checkDue := !s.checkAt.IsZero() && !now.Before(s.checkAt)
	if s.stale || checkDue {
		s.ingresses.Read(func(replica *journal.State, index *ingressapi.Index) {
			d.Changes = s.reconcile(replica, wantedPorts(replica, index), now)
		})
		s.stale = len(d.Changes) > 0 // check again, in case a change is rejected
	}
	if !s.checkAt.IsZero() {
		d.Again = s.checkAt.Sub(now)
	}
	return d
}

func (s *state) reconcile(replica *journal.State, ports []uint16, now time.Time) []command.Change {
	stored := journal.MustLookup[*corev1.Service](replica, ingressnet.Service)
	exists := stored != nil
	s.active = len(ports) > 0
	s.checkAt = time.Time{}
	leaveAlone := exists && (!ingressnet.IsManaged(stored) || stored.DeletionTimestamp != nil)
	switch {
	case leaveAlone, !exists && !s.active:
		return nil
	case !s.active: // the garbage collector deletes its EndpointSlices
		return []command.Change{{Op: command.Delete, Key: ingressnet.Service, UID: stored.UID}}
	}
	nodes := journal.MustList[*corev1.Node](replica, "")
	claim := s.nextClaim(replica, nodes, ingressnet.ClaimOf(stored), ports, now) // the reserved ports and their exceptions
	changes := reconcile.Ensure(replica, ingressnet.Service, func(svc *corev1.Service) { setManagedFields(svc, claim, s.dualStack) })
	if len(changes) > 0 {
		return changes
	}
	return sliceChanges(replica, stored, nodes)
}

// wantedPorts returns the sorted ports of the served Ingresses and Gateways.
func wantedPorts(replica *journal.State, index *ingressapi.Index) (ports []uint16) {
	if index.Len() > 0 {
		ports = []uint16{ingressapi.HTTPPort, ingressapi.HTTPSPort}
	}
	for _, record := range replica.List(api.ConfigMaps, ingressnet.Service.Namespace) {
		if gatewayapi.IsConfig(record.Key) {
			summary, _ := gatewayapi.SummaryOf(reconcile.Object(record))
			ports = append(ports, summary.Ports()...)
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}
