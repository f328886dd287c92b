package member

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/listener"
)

// A move is the check that a starting agent must pass if its data directory last ran at another address or on other
// hardware, or if another host has claimed the node's identity. No data or pod moves. The host may be the same node
// with a new IP address, or a clone of a node that still runs. The agent starts only if it finds no other copy, and
// a majority of the other servers has recorded its claim to be the node.

const (
	moveRetry    = 500 * time.Millisecond
	meshRetry    = 2 * time.Second
	moveReminder = time.Minute // between two warnings with the same cause
)

// move runs rounds until the move is granted, or is refused because another copy runs at outcome.Original. Each
// round probes for such a copy and queries the servers, and [identity.Move] evaluates the results. All addresses are
// those of agents' TLS ports:
//
//   - attempt.Address, the same as c.hostAddress(), is this host's own address, which it claims.
//   - c.tlsAddress() is, with WireGuard, the node's address in the mesh, which all copies share.
//   - lastAddress is where this data directory last ran.
//   - attempt.Previous.Address is that of the latest known claim, which another copy may have made since.
//   - consulServers are the servers' addresses outside the mesh, according to Consul.
//   - r.Dialed is the address at which a server has responded.
func (c *Cluster) move(ctx context.Context, d *datadir.Dir, start identity.Start) (outcome identity.Outcome, err error) {
	log, state := c.log, c.identity.State()
	attempt, lastAddress := state.NewMove(start, d.ServerList(), rand.Uint64()), state.LastAddress(start)
	listenAddresses := []string{attempt.Address}
	if start.Meshed {
		listenAddresses = append(listenAddresses, c.tlsAddress())
	}
	log.Info("checking that no other copy of this node is running", "address", attempt.Address, "previous", lastAddress)
	if c.IsServer() {
		stop, err := c.serveWhileMoving(listenAddresses)
		if err != nil {
			return outcome, err
		}
		defer stop()
	}
	// A rendezvous finds the servers in Consul without overwriting the registration of a running original.
	var rendezvous *consul.Rendezvous
	if config := c.consulConfig(); config.Address != "" {
		config.Self = c.self()
		config.Self.TLS = attempt.Address
		if rendezvous, err = consul.NewRendezvous(config); err != nil {
			return outcome, err
		}
		defer rendezvous.Close()
	}
	var servers []string              // of all rounds: a server that has started reports only its mesh address
	var responses []identity.Response // of the last round
	var stopMesh func()               // nil unless the move has entered the mesh
	stopMeshLoop := func() {
		if stopMesh != nil {
			stopMesh()
			stopMesh = nil
		}
	}
	defer stopMeshLoop()
	for warned := map[string]time.Time{}; ; {
		// All copies share one WireGuard key, so a clone that connects to the mesh diverts the original's traffic.
		// The mesh is therefore the last resort, unless this host has run the node since it booted.
		switch {
		case stopMesh == nil && start.Meshed && attempt.UsesMesh():
			if stopMesh, err = c.enterMesh(ctx); err != nil {
				return outcome, err
			}
			c.refreshMeshPeers(ctx, responses)
		case stopMesh != nil && outcome.LacksServers:
			c.refreshMeshPeers(ctx, responses)
		}
		// An administrator can run "troupe reconnect" meanwhile, to supply server addresses or to force the move.
		attempt.Forced = c.takeReconnect().Force || attempt.Forced
		var consulServers []string
		var consulErr error
		if rendezvous != nil {
			consulServers, consulErr = rendezvous.Servers(ctx)
		}
		var sighting identity.Sighting
		var probing sync.WaitGroup
		probing.Go(func() {
			sighting = c.probeForCopy(ctx, attempt.Machine, attempt.Request(), slices.Compact([]string{attempt.Previous.Address, lastAddress}))
		})
		servers = slices.Compact(slices.Sorted(slices.Values(append(servers, consulServers...))))
		responses = c.askServers(ctx, servers, attempt.Request(), func(r identity.Response) { servers = append(servers, r.Dialed) })
		probing.Wait()
		if ctx.Err() != nil {
			return outcome, ctx.Err()
		}
		if outcome = attempt.Step(time.Now(), sighting, responses); outcome.Granted || outcome.Original != "" {
			return outcome, nil
		}
		// An earlier agent may have left the interface up.
		if inMesh := start.Meshed && !c.mesh.NeedsInterface(); inMesh && attempt.LeaveMesh(c.outsideMesh(responses)) {
			log.Info("leaving the WireGuard mesh during the check, because enough servers respond outside it")
			stopMeshLoop()
			c.disconnectMesh()
		}
		if outcome.Blocked != "" && time.Since(warned[outcome.Blocked]) > moveReminder {
			warned[outcome.Blocked] = time.Now()
			if consulErr != nil {
				log.Warn("cannot look for the servers in Consul", "error", consulErr)
			}
			log.Warn(fmt.Sprintf("%s, and the agent waits because it could be a clone: %s. "+
				"If the servers have new addresses too, run '%s'. If they are down and no other copy of this node is running, add --force",
				moveCause(state, start), outcome.Blocked, d.Command("reconnect", "SERVER-IP")))
		}
		time.Sleep(moveRetry)
	}
}

func moveCause(state identity.State, start identity.Start) string {
	if last := state.LastAddress(start); identity.Moved(last, start.Address) {
		return fmt.Sprintf("this node's address has changed from %s to %s", last, start.Address)
	}
	if state.HostChanged(start) {
		return "this node last ran on other hardware (its system UUID or MAC address has changed)"
	}
	return "another host has claimed this node's identity"
}

// enterMesh lets a move reach the servers' mesh addresses. It maintains the interface until stop is called, which
// leaves the interface in place. A move can enter repeatedly, so the loop is not in the host tree, whose names are unique.
func (c *Cluster) enterMesh(ctx context.Context) (stop func(), err error) {
	if err := c.mesh.Connect(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			if err := c.mesh.Service().Run(ctx); err != nil && ctx.Err() == nil {
				c.log.Warn("cannot maintain the WireGuard interface; retrying", "error", err)
				lifecycle.Sleep(ctx, meshRetry)
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}, nil
}

// refreshMeshPeers asks the servers that have responded for the keys of those that joined while this node was down.
func (c *Cluster) refreshMeshPeers(ctx context.Context, responses []identity.Response) {
	var servers []string
	for _, r := range responses {
		servers = append(servers, r.Dialed)
	}
	c.mesh.Refresh(ctx, c.store, servers)
}

// outsideMesh returns the responses that did not come from a mesh address. Mesh addresses are in the pod range.
func (c *Cluster) outsideMesh(responses []identity.Response) []identity.Response {
	return slices.DeleteFunc(slices.Clone(responses), func(r identity.Response) bool {
		at, err := netip.ParseAddrPort(r.Dialed)
		return err == nil && c.settings.Pods.Contains(at.Addr())
	})
}

// serveWhileMoving responds to identity requests until stop is called, and to all others with status 503. Servers
// that have all moved would otherwise wait for each other's confirmation forever.
func (c *Cluster) serveWhileMoving(listenAddresses []string) (stop func(), err error) {
	var listeners []*listener.Listener
	var serving sync.WaitGroup
	stop = func() {
		for _, l := range listeners {
			l.Close()
		}
		serving.Wait()
	}
	for _, address := range listenAddresses {
		// Early binds the mesh address even though the WireGuard interface may not exist yet.
		l, err := listener.Listen(listener.Config{Listen: address, Early: address != c.hostAddress(), Store: c.store, Limit: maxConnections, Log: c.log})
		if err != nil {
			stop()
			return nil, err
		}
		listeners = append(listeners, l)
		l.Journal().Close() // refuses Raft's connections
		s := datadir.UnavailableServer()
		s.Handler = c.serveIdentity(s.Handler)
		serving.Go(func() { _ = l.Serve(s) }) // until l is closed
	}
	return stop, nil
}
