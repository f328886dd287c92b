// Package resolver maintains the zone that this node's DNS server serves. It watches Services,
// their endpoints, namespaces and NetworkPolicies, and publishes the zone that package dns/zone
// builds from them.
//
//	Supervisor  node: 5 restarts in 1m
//	Accepts     nothing
//	Emits       nothing
//	On restart  reads all objects again; the DNS server keeps serving the last published zone meanwhile
package resolver

import (
	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/follow"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/dns/zone"
)

// The resources from which the zone is built.
const (
	namespaces     = "namespaces"
	services       = "services"
	endpointSlices = "endpointslices.discovery.k8s.io"
)

// Config holds the actor's dependencies.
type Config struct {
	Feed follow.Feed // this node's watch stream of API objects
	Zone zone.Options
	DNS  DNS
}

// DNS serves the most recently published zone. dns/server implements it.
type DNS interface {
	Publish(z *zone.Zone)
}

// New returns the actor's producer.
func New(c Config) actor.Producer {
	return func() actor.Actor {
		r := &resolver{config: c}
		r.changes = follow.Objects(c.Feed, "the objects that cluster DNS serves", r.rebuild, r.update, namespaces, services, endpointSlices, api.NetworkPolicies)
		return r
	}
}

type resolver struct {
	config  Config
	zone    *zone.Zone
	changes *follow.Changes[feed.ObjectChange]
}

// Receive implements [actor.Actor].
func (r *resolver) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		r.changes.Follow(ctx)
	case follow.Woken:
		r.changes.Read(ctx, m)
	case *actor.Stopping, *actor.Restarting:
		r.changes.Close()
	default:
		supervise.Unknown(ctx)
	}
}

// rebuild publishes a zone built from a full list of objects.
func (r *resolver) rebuild(_ actor.Context, all []api.Object, seq uint64) {
	edit := zone.New(r.config.Zone).Edit()
	for _, o := range all {
		apply(edit, feed.ObjectChange{Object: o})
	}
	r.publish(edit.Done(seq))
}

func (r *resolver) update(_ actor.Context, changes []feed.ObjectChange) {
	edit := r.zone.Edit()
	for _, c := range changes {
		apply(edit, c)
	}
	latest := changes[len(changes)-1] // changes is never empty
	r.publish(edit.Done(latest.Seq))
}

func (r *resolver) publish(z *zone.Zone) {
	r.zone = z
	r.config.DNS.Publish(z)
}

// apply adds one change to e.
func apply(e *zone.Edit, c feed.ObjectChange) {
	switch o := c.Object.(type) {
	case *corev1.Namespace:
		e.Namespace(o.Name)
	case *corev1.Service:
		e.Service(o)
	case *discoveryv1.EndpointSlice:
		e.Slice(o)
	case *networkingv1.NetworkPolicy:
		e.Policy(o)
	case nil: // the object was deleted
		switch c.Key.Resource {
		case namespaces:
			e.NoNamespace(c.Key.Name)
		case services:
			e.NoService(c.Key.Namespace, c.Key.Name)
		case api.NetworkPolicies:
			e.NoPolicy(c.Key.Namespace, c.Key.Name)
		case endpointSlices:
			e.NoSlice(c.Key.Namespace, c.Key.Name)
		}
	}
}
