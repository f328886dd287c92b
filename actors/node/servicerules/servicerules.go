// Package servicerules computes the nftables rules of one Service with package
// netproxy/ruleset. Each Service has its own actor, so a failure on one Service does not
// affect the rules of the others.
//
//	Supervisor  proxy: 5 restarts in 10m
//	Accepts     netproxy.Work
//	Emits       netproxy.Hello netproxy.Computed to its parent
//	On restart  requests the Service from its parent; the table keeps its rules meanwhile
package servicerules

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// New returns the producer of the Service actors for the named node.
func New(node string) actor.Producer {
	return func() actor.Actor { return &service{node: node} }
}

type service struct{ node string }

// Receive implements [actor.Actor].
func (s *service) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started:
		ctx.Request(ctx.Parent(), netproxy.Hello{})
	case netproxy.Work:
		ctx.Request(ctx.Parent(), netproxy.Computed{Number: m.Number, Rules: s.compute(clusternet.IPv4, m), Rules6: s.compute(clusternet.IPv6, m)})
	default:
		supervise.Unknown(ctx)
	}
}

// compute returns the Service's rules for one family.
func (s *service) compute(f clusternet.Family, w netproxy.Work) ruleset.Service {
	rules := ruleset.ComputeFor(f, w.Service, w.Slices, s.node, w.Zone)
	if len(rules.Ports) == 0 {
		return rules
	}
	dropRemote(rules, w.Sites)
	// A Service must not take over the ports of host processes or of an ingress proxy.
	dropReserved(rules, w, s.node)
	dropIngressPorts(&rules, w, s.node)
	if f == clusternet.IPv4 {
		// Behind NAT, traffic to the node's ExternalIP arrives at an internal address, which needs the same rules.
		// Node ports are also served at 127.0.0.1.
		addTranslated(rules, w, s.node)
		addLocalhost(rules, w.Reserved[s.node])
		addPublishedLocalhost(rules, w, w.Reserved[s.node])
	}
	// A Service that can scale to zero queues new connections until its workload is ready.
	if marker := sleep.MarkerOf(w.Service); marker.Phase != "" {
		rules.Hold(marker.Stopped())
	}
	return rules
}
