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

// This file reconciles the host's WireGuard interface with the plan (meshplan.Plan), which chooses a
// direct or relayed path to each peer from the results of probes.

const (
	// inspectEvery is how often the host's addresses are read, and changes by other programs undone.
	inspectEvery = 5 * time.Second
	// removeDelay lets all nodes add their other routes before the interface is removed.
	removeDelay = 5 * time.Second
)

// Service returns the loop that maintains the interface.
func (m *Mesh) Service() lifecycle.Service {
	return lifecycle.Service{Name: "wireguard", Purpose: "selects the paths of the WireGuard mesh", Run: func(ctx context.Context) error {
		r := &deviceRunner{Mesh: m}
		defer r.close()
		return r.run(ctx)
	}}
}

// deviceRunner is the open interface, and what was last written to it.
type deviceRunner struct {
	*Mesh
	device         *wireguard.Device
	prober         *wireguard.Prober
	network        wireguard.Network
	lastInspection time.Time
	logged         map[string]loggedPath // by peer
}

type loggedPath struct {
	kind       meshplan.Kind
	relay      string
	losesLarge bool
}

func (r *deviceRunner) run(ctx context.Context) error {
	for {
		next, err := r.reconcile(ctx)
		r.mu.Lock()
		r.deviceErr = err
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

// reconcile configures the interface while the mesh is active, and removes it once the mesh is off. The
// returned channel fires when the next call is due; it is nil if none is needed.
func (r *deviceRunner) reconcile(ctx context.Context) (<-chan time.Time, error) {
	r.mu.Lock()
	t, since := r.topology, time.Since(r.phaseSince)
	r.mu.Unlock()
	switch {
	case t.Active():
		wait, err := r.step(ctx, time.Now())
		return time.After(wait), err
	case t.Phase != troupev1.MeshOff: // the phase is not known yet
		return nil, nil
	case r.device != nil && (since < removeDelay || r.listensInMesh):
		// The mesh is off, but other nodes may still route through it, or this agent has yet to restart outside it.
		return time.After(time.Second), nil
	}
	r.close()
	r.mu.Lock()
	r.announcement, r.plan, r.savedEndpoints, r.ipv6Err = mesh.Announcement{}, meshplan.New(), nil, nil
	r.mu.Unlock()
	return nil, wireguard.Remove(r.config.Settings.RunDir)
}

// step applies one step of the plan, and returns the time until the next.
func (r *deviceRunner) step(ctx context.Context, now time.Time) (time.Duration, error) {
	if err := r.open(ctx); err != nil {
		return 0, err
	}
	inspect := now.Sub(r.lastInspection) >= inspectEvery
	if inspect {
		if err := r.refreshAnnouncement(); err != nil {
			return 0, err
		}
		r.lastInspection = now
	}
	peers, err := r.device.Peers()
	if err != nil {
		return 0, err
	}
	step, network, paths := r.advancePlan(now, peers)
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
func (r *deviceRunner) recordIPv6(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && (r.ipv6Err == nil || r.ipv6Err.Error() != err.Error()) {
		r.config.Log.Warn("the WireGuard mesh carries no IPv6", "error", err)
	}
	r.ipv6Err = err
}

func (r *deviceRunner) open(ctx context.Context) (err error) {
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

func (r *deviceRunner) close() {
	if r.prober != nil {
		r.prober.Close()
	}
	if r.device != nil {
		r.device.Close()
	}
	*r = deviceRunner{Mesh: r.Mesh}
}

// refreshAnnouncement re-reads this node's endpoints and MTU from the host. It keeps the last announcement
// while the host has lost its address.
func (r *deviceRunner) refreshAnnouncement() error {
	own, err := r.Announcement()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.announcement, r.implementation = own, r.device.Implementation()
		r.updatePlan()
	} else if r.announcement.PublicKey == (mesh.Key{}) {
		return err
	}
	return nil
}

// advancePlan passes the interface's peers to the plan. It returns the peer changes and probes to apply,
// the desired addresses and routes, and the current path to each peer.
func (r *deviceRunner) advancePlan(now time.Time, peers map[mesh.Key]meshplan.DevicePeer) (meshplan.Step, wireguard.Network, []meshplan.Path) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.handshakes = map[mesh.Key]bool{}
	for key, p := range peers {
		r.handshakes[key] = !p.Handshake.IsZero()
	}
	step := r.plan.Step(now, peers, r.config.InRaft)
	r.updateSites()
	self, _ := r.topology.Peer(r.node)
	return step, wireguard.Network{
		Cluster: r.config.Settings.Pods, Own: cmp.Or(self.Pods, r.network.Own), Peers: step.Routes, MTU: min(r.announcement.MTU, cmp.Or(r.topology.MTU(), r.announcement.MTU)),
		Cluster6: r.config.Settings.Network.Pods6, Exclusive: r.listensInMesh && r.topology.Phase == troupev1.MeshOn,
		Services: r.config.Settings.Services.Prefix, Services6: r.config.Settings.Network.Services6, ExternalClients: r.externalClients(r.topology),
		CarriesAgents: r.listensInMesh || r.topology.ListensInMesh(r.node),
	}, r.plan.Paths(now)
}

func (r *deviceRunner) logChanges(paths []meshplan.Path) {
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
