package nodemesh

import (
	"cmp"
	"context"
	"net/netip"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
)

const (
	// inspectEvery is how often the host's addresses are read, and changes by other programs undone.
	inspectEvery = 5 * time.Second
	// removeDelay lets all nodes add their other routes before the interface is removed.
	removeDelay = 5 * time.Second
)

// Service returns the loop that maintains the interface.
func (m *Mesh) Service() lifecycle.Service {
	return lifecycle.Service{Name: "wireguard", Purpose: "selects the paths of the WireGuard mesh", Run: func(ctx context.Context) error {
		r := &runner{Mesh: m}
		defer r.close()
		return r.run(ctx)
	}}
}

// runner is the open interface, and what was last written to it.
type runner struct {
	*Mesh
	device    *wireguard.Device
	prober    *wireguard.Prober
	network   wireguard.Network
	inspected time.Time
	logged    map[string]loggedPath // by peer
}

type loggedPath struct {
	kind       meshplan.Kind
	relay      string
	losesLarge bool
}

func (r *runner) run(ctx context.Context) error {
	for {
		next, err := r.turn(ctx)
		r.mu.Lock()
		r.failure = err
		r.mu.Unlock()
		if err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-r.wakeDevice:
		case <-next:
		}
	}
}

// turn returns when the next one is due; nil while the mesh is off.
func (r *runner) turn(ctx context.Context) (<-chan time.Time, error) {
	r.mu.Lock()
	t, since := r.topology, time.Since(r.phaseSince)
	r.mu.Unlock()
	switch {
	case t.Active():
		wait, err := r.step(ctx, time.Now())
		return time.After(wait), err
	case t.Phase != troupev1.MeshOff:
		return nil, nil
	case r.device != nil && (since < removeDelay || r.meshed):
		return time.After(time.Second), nil
	}
	r.close()
	r.mu.Lock()
	r.own, r.plan, r.learned, r.failure6 = mesh.Announcement{}, meshplan.New(), nil, nil
	r.mu.Unlock()
	return nil, wireguard.Remove(r.config.Settings.RunDir)
}

// step applies one step of the plan, and returns the time until the next.
func (r *runner) step(ctx context.Context, now time.Time) (time.Duration, error) {
	if err := r.open(ctx); err != nil {
		return 0, err
	}
	inspect := now.Sub(r.inspected) >= inspectEvery
	if inspect {
		if err := r.inspect(); err != nil {
			return 0, err
		}
		r.inspected = now
	}
	peers, err := r.device.Peers()
	if err != nil {
		return 0, err
	}
	step, network, paths := r.decide(now, peers)
	if err := r.device.Apply(step.Changes); err != nil {
		return 0, err
	}
	if inspect || !network.Equal(r.network) {
		if err := r.device.SetNetwork(network); err != nil {
			return 0, err
		}
		r.network = network
		r.recordIPv6(r.device.SetNetwork6(network))
	}
	for _, probe := range step.Probes {
		r.prober.Send(probe, network.MTU)
	}
	r.logChanges(paths)
	return step.Next, nil
}

// recordIPv6 keeps the result of the IPv6 configuration, whose failure does not stop the mesh.
func (r *runner) recordIPv6(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && (r.failure6 == nil || r.failure6.Error() != err.Error()) {
		r.config.Log.Warn("the WireGuard mesh carries no IPv6", "error", err)
	}
	r.failure6 = err
}

func (r *runner) open(ctx context.Context) (err error) {
	if r.device == nil {
		if r.device, err = wireguard.Open(r.deviceConfig()); err != nil {
			return err
		}
	}
	if r.prober == nil {
		r.prober, err = wireguard.OpenProber(ctx, probeHandler{r.Mesh})
	}
	return err
}

func (r *runner) close() {
	if r.prober != nil {
		r.prober.Close()
	}
	if r.device != nil {
		r.device.Close()
	}
	*r = runner{Mesh: r.Mesh}
}

// inspect keeps the last announcement while the host has lost its address.
func (r *runner) inspect() error {
	own, err := r.Announcement()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.own, r.implementation = own, r.device.Implementation()
		r.updatePlan()
	} else if r.own.PublicKey == (mesh.Key{}) {
		return err
	}
	return nil
}

func (r *runner) decide(now time.Time, peers map[mesh.Key]meshplan.DevicePeer) (meshplan.Step, wireguard.Network, []meshplan.Path) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.handshakes = map[mesh.Key]bool{}
	for key, p := range peers {
		r.handshakes[key] = !p.Handshake.IsZero()
	}
	step := r.plan.Step(now, peers, r.config.InRaft)
	self, _ := r.topology.Peer(r.node)
	return step, wireguard.Network{
		Cluster: r.config.Settings.Pods, Own: cmp.Or(self.Pods, r.network.Own), Peers: step.Routes, MTU: min(r.own.MTU, cmp.Or(r.topology.MTU(), r.own.MTU)),
		Cluster6: r.config.Settings.Network.Pods6, Exclusive: r.meshed && r.topology.Phase == troupev1.MeshOn,
	}, r.plan.Paths(now)
}

func (r *runner) logChanges(paths []meshplan.Path) {
	logged := make(map[string]loggedPath, len(paths))
	for _, p := range paths {
		if logged[p.Peer] = (loggedPath{p.Kind, p.Relay, p.LosesLarge}); logged[p.Peer] == r.logged[p.Peer] {
			continue
		}
		wake(r.wakeSync)
		switch log := r.config.Log.With("peer", p.Peer); {
		case p.LosesLarge:
			log.Warn("large WireGuard packets to or from a node are lost: "+lowerMTU, "mtu", r.network.MTU)
		case p.Kind == meshplan.Down:
			log.Warn("no WireGuard path to a node: if it is running, allow UDP to one of its endpoints", "endpoints", p.Candidates)
		case p.Kind == meshplan.Relayed:
			log.Info("a node is reached through a WireGuard relay", "relay", p.Relay)
		case p.Kind == meshplan.Direct && r.logged[p.Peer].kind != meshplan.Connecting:
			log.Info("a node is reached directly through WireGuard", "endpoint", p.Endpoint)
		}
	}
	r.logged = logged
}

// probeHandler implements [wireguard.ProbeHandler].
type probeHandler struct{ *Mesh }

// Requested implements [wireguard.ProbeHandler].
func (h probeHandler) Requested(from netip.Addr, report bool) (reaches []netip.Addr, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ok = h.plan.IsNode(from); ok && report {
		reaches = h.plan.Report()
	}
	return reaches, ok
}

// Replied implements [wireguard.ProbeHandler].
func (h probeHandler) Replied(reply meshplan.Reply) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.plan.Replied(time.Now(), reply) {
		wake(h.wakeDevice)
	}
}
