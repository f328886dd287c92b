package routes

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/step"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// The schedule of the probes that test whether the network passes pod traffic. A probe is a packet or two, to one
// neighbor at a time.
const (
	firstProbeDelay  = 500 * time.Millisecond
	confirmDelay     = time.Second      // before another neighbor confirms a result
	probeIntervalMin = 10 * time.Second // exponential backoff after a confirmed result, or no response
	probeIntervalMax = 10 * time.Minute
	dropsToConfirm   = 3 // drops needed; a single one may come from a node that does not know this node yet
)

func (r *routes) updateNeighbors(ctx actor.Context, links []pathset.Link) {
	local, _ := r.state.localNode()
	if r.prober.setNeighbors(local, r.state.probeTargets(links)) {
		r.probeAfter(ctx, firstProbeDelay)
	}
}

// probeAfter replaces the probe that is scheduled or running.
func (r *routes) probeAfter(ctx actor.Context, d time.Duration) {
	if r.cancelProbe != nil {
		r.cancelProbe()
	}
	r.cancelProbe = step.After(ctx, r.work, "check pod network mode", d, r.probe)
}

func (r *routes) probe(ctx actor.Context) {
	kernel, targets := r.config.Routes, r.prober.targets
	if len(targets) == 0 {
		return
	}
	question := targets[r.prober.nextTarget%len(targets)]
	ask := func(c context.Context) (pathset.Answer, error) { return kernel.Ask(c, question) }
	r.cancelProbe = step.Call(ctx, r.work, "probe neighbor", step.CancelAfter(time.Minute), ask, r.probed)
}

func (r *routes) probed(ctx actor.Context, answer pathset.Answer, err error) {
	if err != nil {
		r.config.Log.Debug("failed to probe whether the network passes pod traffic to a neighbor", slog.Any("error", err))
		answer = pathset.Silent
	}
	local, _ := r.state.localNode()
	mode, delay := r.prober.handleAnswer(answer, local)
	if mode != "" {
		r.config.Log.Info("selected the pod network mode for nodes on the same link", slog.String("way", mode))
		ctx.Send(r.config.Machine(), netproxy.PodNetwork{Way: mode})
	}
	r.probeAfter(ctx, delay)
}

// prober detects whether the network passes pod traffic without a tunnel. The result is persisted as a label of
// the Node. Its methods read no clock and do no I/O.
type prober struct {
	ownAddr    netip.Addr         // this node's address; invalid if there is no neighbor
	targets    []pathset.Question // the neighbors (nodes on the same link) to probe
	nextTarget int
	dropped    int    // consecutive probes that the network dropped
	backoffs   int    // how often the interval between probes has grown
	reported   string // the reported mode, until the Node has it
}

// setNeighbors updates the targets. Probing starts over with the first neighbor, or when the node's address
// changes.
func (a *prober) setNeighbors(local pathset.Machine, all []pathset.Question) (startOver bool) {
	a.targets = all
	if len(all) == 0 {
		a.ownAddr = netip.Addr{}
		return false
	}
	if a.ownAddr == local.Addr {
		return false
	}
	a.ownAddr = local.Addr
	a.dropped = 0
	a.backoffs = 0
	return true
}

// handleAnswer returns the mode to report, if any, and the delay of the next probe. local describes this node.
func (a *prober) handleAnswer(answer pathset.Answer, local pathset.Machine) (mode string, delay time.Duration) {
	switch answer {
	case pathset.Dropped:
		a.nextTarget++
		a.dropped++
		if a.dropped < dropsToConfirm && !local.Tunnelled {
			return "", confirmDelay
		}
		return a.selectMode(local, true)
	case pathset.Passed:
		a.dropped = 0
		return a.selectMode(local, false)
	}
	a.nextTarget++
	return "", a.backOff()
}

// selectMode is handleAnswer for a confirmed result. It returns only a mode that differs from the Node's.
func (a *prober) selectMode(local pathset.Machine, tunnelled bool) (mode string, delay time.Duration) {
	if local.Tunnelled == tunnelled {
		a.reported = ""
		return "", a.backOff()
	}
	mode = api.PodNetworkDirect
	if tunnelled {
		mode = api.PodNetworkTunnel
	}
	// A repeated report keeps backing off: the Node has not taken the mode, as when an administrator's label overrides it.
	if a.reported != mode {
		a.reported, a.backoffs = mode, 0
	}
	return mode, a.backOff()
}

func (a *prober) backOff() time.Duration {
	a.backoffs++
	return backoff.Delay(a.backoffs, probeIntervalMin, probeIntervalMax)
}
