package proxy

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/step"
)

const (
	// evictionDebounce lets one pass handle all the pods that are evicted together.
	evictionDebounce = 200 * time.Millisecond
	// recheckInterval is the time between passes while connections lead to a pod that was given up.
	recheckInterval = 3 * time.Second
)

// Connections gives access to the TCP connections that this node forwards to Services' endpoints, or has opened
// itself, as the ingress proxy does.
type Connections interface {
	// Backends returns the distinct addresses at which the connections end.
	Backends() ([]netip.AddrPort, error)
	// Silent returns the targets that are known to neither accept nor refuse a new connection.
	Silent(ctx context.Context, targets []netip.AddrPort) map[netip.AddrPort]bool
	// End makes the connections to backends fail, at the latest when their clients send the next packet.
	End(backends []netip.AddrPort) error
}

// failover ends the connections to pods that were given up and do not respond. Their clients would otherwise wait
// for TCP's timeout of 15 minutes. Each pass lists the connections, probes their pods, and ends those to dead ones.
type failover struct {
	connections Connections
	log         *slog.Logger
	nodes       lostNodes
	passes      step.Sync
}

func (p *proxy) newFailover() *failover {
	f := &failover{
		connections: p.config.Connections, log: p.config.Log,
		nodes: lostNodes{state: p.state, cni: p.config.Env.CNI, existing: map[string]*corev1.Node{}, lost: map[string]*lostNode{}},
	}
	f.passes = step.Sync{
		Work: p.work, Name: "check connections to lost nodes", Pass: f.list,
		Debounce: evictionDebounce, RetryMin: time.Second, RetryMax: retryMax,
	}
	return f
}

func (f *failover) list(ctx actor.Context) {
	connections := f.connections
	step.Call(ctx, f.passes.Work, "list connections", step.ReportAfter(2*time.Minute), func(context.Context) ([]netip.AddrPort, error) {
		return connections.Backends()
	}, f.probe)
}

func (f *failover) probe(ctx actor.Context, backends []netip.AddrPort, err error) {
	if err != nil {
		f.finish(ctx, err)
		return
	}
	targets := map[netip.AddrPort]bool{}
	for backend, node := range f.nodes.givenUp(backends) {
		for _, target := range f.nodes.probeTargets(backend, node) {
			targets[target] = true
		}
	}
	if len(targets) == 0 {
		f.nodes.forgetDeleted()
		f.passes.Done(ctx, step.NoPoll)
		return
	}
	connections := f.connections
	step.Do(ctx, f.passes.Work, "probe pods of lost nodes", step.TryFor(time.Minute), func(c context.Context) map[netip.AddrPort]bool {
		return connections.Silent(c, slices.SortedFunc(maps.Keys(targets), netip.AddrPort.Compare))
	}, func(ctx actor.Context, silent map[netip.AddrPort]bool) {
		f.end(ctx, backends, silent)
	})
}

func (f *failover) end(ctx actor.Context, backends []netip.AddrPort, silent map[netip.AddrPort]bool) {
	mayRespond := func(target netip.AddrPort) bool { return !silent[target] }
	var dead []netip.AddrPort
	for backend, node := range f.nodes.givenUp(backends) { // again, because a node may have returned during the probe
		if !slices.ContainsFunc(f.nodes.probeTargets(backend, node), mayRespond) {
			dead = append(dead, backend)
		}
	}
	if len(dead) == 0 {
		f.finish(ctx, nil)
		return
	}
	slices.SortFunc(dead, netip.AddrPort.Compare)
	f.log.Info("ending connections to pods of lost nodes", slog.Any("endpoints", dead))
	connections := f.connections
	step.Do(ctx, f.passes.Work, "end connections", step.ReportAfter(2*time.Minute), func(context.Context) error {
		return connections.End(dead)
	}, f.finish)
}

// finish schedules another pass: a pod that responds may die later, and the rules may still have led to a dead one.
func (f *failover) finish(ctx actor.Context, err error) {
	if err != nil {
		f.log.Warn("failed to end connections to pods of lost nodes; restart the clients that hang", slog.Any("error", err))
		f.passes.Failed(ctx)
		return
	}
	f.passes.Done(ctx, recheckInterval)
}
