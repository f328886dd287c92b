package proxy

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/cluster/feed"
)

const (
	// evictionDebounce lets one pass handle all the pods that are evicted together.
	evictionDebounce = 200 * time.Millisecond
	// While connections lead to a pod that was given up, the time between passes doubles from recheckMin to recheckMax.
	recheckMin = 3 * time.Second
	recheckMax = 30 * time.Second
)

// Connections gives access to the TCP connections that this node forwards to Services' endpoints, or has opened
// itself, as the ingress proxy does.
type Connections interface {
	// Backends returns the distinct addresses at which the connections end.
	Backends() ([]netip.AddrPort, error)
	// Silent returns the targets that are known to neither accept nor refuse a new connection.
	Silent(ctx context.Context, targets []netip.AddrPort) map[netip.AddrPort]bool
	// End makes the connections to backends fail, at the latest when their clients send the next packet.
	// It returns [errors.ErrUnsupported] if it has ended all but the host's own, which the kernel cannot abort.
	End(backends []netip.AddrPort) error
}

// failover ends the connections to pods that were given up and do not respond. Their clients would otherwise wait
// for TCP's timeout of 15 minutes. Each pass lists the connections, probes their pods, and ends those to dead ones.
type failover struct {
	connections Connections
	log         *slog.Logger
	nodes       lostNodes
	passes      step.Sync
	recheck     time.Duration
}

func (p *proxy) newFailover() *failover {
	f := &failover{
		connections: p.config.Connections, log: p.config.Log,
		nodes: lostNodes{
			state: p.state, cni: p.config.Env.CNI,
			nodes: map[string]*corev1.Node{}, deleted: map[string]bool{}, suspects: map[netip.AddrPort]*suspect{},
			wasSilent: map[string]bool{},
		},
	}
	f.passes = step.Sync{
		Work: p.work, Name: "check connections to lost nodes", Pass: f.list,
		Debounce: evictionDebounce, RetryMin: time.Second, RetryMax: retryMax,
	}
	return f
}

func (f *failover) observe(ctx actor.Context, changes []feed.ObjectChange) {
	if f.connections == nil {
		return
	}
	var reachable []string
	for _, c := range changes {
		if c.Key.Resource == nodes && !f.nodes.isUnreachable(c.Key.Name) {
			reachable = append(reachable, c.Key.Name)
		}
	}
	if f.nodes.observe(changes, f.passes.Work.Now()) {
		f.recheck = recheckMin
		f.passes.Request(ctx)
	}
	for _, name := range reachable {
		if f.nodes.isUnreachable(name) {
			f.probeNode(ctx, name)
		}
	}
}

// probeNode records whether a node that has just become unreachable is cut off. The probe that follows the deletion
// of its pods cannot tell that if the node returns at that moment.
func (f *failover) probeNode(ctx actor.Context, name string) {
	connections, targets := f.connections, f.nodes.nodeTargets(f.nodes.nodes[name])
	step.Do(ctx, f.passes.Work, "probe a lost node", step.TryFor(time.Minute), func(c context.Context) map[netip.AddrPort]bool {
		return connections.Silent(c, targets)
	}, func(_ actor.Context, silent map[netip.AddrPort]bool) {
		f.nodes.wasSilent[name] = !slices.ContainsFunc(targets, func(target netip.AddrPort) bool { return !silent[target] })
	})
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
	f.nodes.forgetDeleted()
	givenUp := f.nodes.givenUp()
	unused := maps.Clone(givenUp)
	targets := map[netip.AddrPort]bool{}
	for _, backend := range backends {
		key := f.nodes.podKey(backend)
		s := givenUp[key]
		if s == nil {
			continue
		}
		delete(unused, key)
		for _, target := range f.nodes.nodeTargets(s.node) {
			targets[target] = true
		}
		// Apps such as MySQL count a probe as a failed login, so it is not repeated while a lost node responds.
		if !s.nodeResponds || !f.nodes.isLost(s.node.Name) {
			targets[backend] = true
		}
	}
	for key := range unused {
		delete(f.nodes.suspects, key)
	}
	if len(targets) == 0 {
		f.passes.Done(ctx, step.NoPoll)
		return
	}
	connections := f.connections
	step.Do(ctx, f.passes.Work, "probe pods of lost nodes", step.TryFor(time.Minute), func(c context.Context) map[netip.AddrPort]bool {
		return connections.Silent(c, slices.SortedFunc(maps.Keys(targets), netip.AddrPort.Compare))
	}, func(ctx actor.Context, silent map[netip.AddrPort]bool) {
		f.end(ctx, backends, targets, silent)
	})
}

func (f *failover) end(ctx actor.Context, backends []netip.AddrPort, probed, silent map[netip.AddrPort]bool) {
	mayRespond := func(target netip.AddrPort) bool { return !silent[target] }
	var dead []netip.AddrPort
	givenUp := f.nodes.givenUp() // again, because a node may have returned during the probe
	for _, backend := range backends {
		key := f.nodes.podKey(backend)
		s := givenUp[key]
		if s == nil {
			continue
		}
		s.nodeResponds = slices.ContainsFunc(f.nodes.nodeTargets(s.node), func(target netip.AddrPort) bool { return probed[target] && !silent[target] })
		switch {
		case slices.ContainsFunc(f.nodes.nodeTargets(s.node), mayRespond):
		case !probed[backend]:
			f.passes.Request(ctx)
		case silent[backend]:
			dead = append(dead, backend)
		case f.nodes.mayBeEmptySandbox(s, f.passes.Work.Now()):
		case !f.nodes.isLost(s.node.Name): // the pod is alive, and closes its connections when it stops
			delete(f.nodes.suspects, key)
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
	}, func(ctx actor.Context, err error) {
		if errors.Is(err, errors.ErrUnsupported) {
			f.log.Warn("cannot end the host's own connections to pods of lost nodes; restart the clients that hang", slog.Any("error", err))
			for _, backend := range dead {
				delete(f.nodes.suspects, f.nodes.podKey(backend))
			}
			err = nil
		}
		f.finish(ctx, err)
	})
}

// finish schedules another pass: a pod that responds may die later, and the rules may still have led to a dead one.
func (f *failover) finish(ctx actor.Context, err error) {
	if err != nil {
		f.log.Warn("failed to end connections to pods of lost nodes; restart the clients that hang", slog.Any("error", err))
		f.passes.Failed(ctx)
		return
	}
	f.passes.Done(ctx, f.recheck)
	f.recheck = min(2*f.recheck, recheckMax)
}
