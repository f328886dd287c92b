package proxy

import (
	"maps"
	"slices"
	"strings"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// This file sends each changed Service to its child actor, and passes the computed rules to the tables.

// recompute requests a Service's rules from its actor, or removes those of a deleted Service.
func (p *proxy) recompute(ctx actor.Context, name string) {
	svc := p.state.services[name]
	if svc.object == nil {
		p.state.discardPendingResult(svc)
		p.recordRules(name, netproxy.Computed{})
		p.children.Stop(ctx, name)
		p.forget(name)
		return
	}
	p.state.pending[name] = true
	switch {
	case !p.children.Has(name):
		p.spawn(ctx, name)
	case svc.suspended:
		p.setRules(name, svc.prunedRules())
	default:
		p.sendWork(ctx, name)
	}
}

// setSites records the sites of the WireGuard mesh, and recomputes the Services that can have an address at one.
func (p *proxy) setSites(ctx actor.Context, sites mesh.Sites) {
	p.state.sites = sites
	for _, name := range slices.Sorted(maps.Keys(p.state.services)) {
		if svc := p.state.services[name].object; svc != nil && ingressnet.IsExposed(svc) {
			p.recompute(ctx, name)
		}
	}
}

func (p *proxy) spawn(ctx actor.Context, name string) {
	actorName := strings.Replace(name, "/", ".", 1)
	p.children.Start(ctx, name, supervise.Leaf(actorName, "computes one Service's rules", p.config.Service))
}

// hello handles the start or restart of a Service's actor.
func (p *proxy) hello(ctx actor.Context, name string) {
	if svc := p.state.services[name]; svc != nil {
		svc.ready, svc.suspended = true, false
		p.sendWork(ctx, name)
	}
}

func (p *proxy) sendWork(ctx actor.Context, name string) {
	if svc := p.state.services[name]; svc.ready && p.children.Running(name) {
		ctx.Request(p.children.PID(name), p.state.newWork(svc))
	}
}

// computed applies a Service's rules, unless they are outdated.
func (p *proxy) computed(ctx actor.Context, name string, m netproxy.Computed) {
	svc := p.state.services[name]
	if svc == nil || svc.object == nil || m.Number != svc.workNumber {
		return
	}
	p.recordRules(name, m)
	p.flush(ctx)
}

// childSuspended handles a Service's actor that has exceeded its restart limit. Until that actor starts again, the
// proxy itself removes stale endpoints from the Service's rules.
func (p *proxy) childSuspended(ctx actor.Context, pid *actor.PID) {
	name, _ := p.children.Key(pid)
	svc := p.state.services[name]
	if svc == nil || svc.object == nil {
		return
	}
	svc.suspended = true
	p.setRules(name, svc.prunedRules())
	p.flush(ctx)
}

// childTerminated handles the stop of a Service's actor. The Service may have been re-created meanwhile.
func (p *proxy) childTerminated(ctx actor.Context, pid *actor.PID) {
	name, ok := p.children.Remove(pid)
	if !ok {
		return
	}
	svc := p.state.services[name]
	svc.ready, svc.suspended = false, false
	if svc.object != nil {
		p.spawn(ctx, name)
	} else {
		p.forget(name)
	}
}

// forget drops the entry of a deleted Service, unless it still has an EndpointSlice or an actor.
func (p *proxy) forget(name string) {
	if len(p.state.services[name].slices) == 0 && !p.children.Has(name) {
		delete(p.state.services, name)
	}
}

// recordRules records the up-to-date rules of a Service.
func (p *proxy) recordRules(name string, m netproxy.Computed) {
	delete(p.state.pending, name)
	p.state.services[name].last = m
	p.setRules(name, m)
}

// setRules puts a Service's rules into the plans, and serves its health check.
func (p *proxy) setRules(name string, m netproxy.Computed) {
	for _, t := range p.tables {
		t.setService(name, clusternet.Select(t.env.Family, m.Rules, m.Rules6))
	}
	p.setHealthCheck(name, healthCheck(m))
}

// setHealthCheck updates a Service's health check if it has changed.
func (p *proxy) setHealthCheck(name string, check ruleset.HealthCheck) {
	if svc := p.state.services[name]; p.config.Checks != nil && svc.check != check {
		svc.check = check
		p.config.Checks.Set(name, check)
	}
}
