package member

import (
	"context"
	"os"
	"time"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/nodemesh"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/keeper"
)

// This file keeps a clone of a node's disk from starting while the original runs. A host must hold the
// latest claim on the node's identity, which the servers record; see package identity.

// cloneCheckTimeout bounds the delay of a boot while no server responds.
const cloneCheckTimeout = 4 * time.Second

// describeStart collects what distinguishes this host from one with a copy of its data directory.
func (c *Cluster) describeStart(saved nodemesh.Saved) identity.Start {
	hardware, err := host.HardwareID(c.address)
	if err != nil {
		c.log.Warn("cannot identify this host's hardware, so only its address distinguishes it from a clone", "error", err)
	}
	start := identity.Start{
		Machine: c.store.Machine(), Address: c.hostAddress(), Hardware: hardware,
		Meshed: c.meshAddress.IsValid(), Restart: c.ranSinceBoot() && !c.mesh.NeedsInterface(),
	}
	if saved.Address.IsValid() {
		start.SavedAddress = c.settings.WithPort(saved.Address).String()
	}
	return start
}

// ranSinceBoot reports whether an agent has held the node's identity on this host since it booted. Such an agent has
// recorded its Network: the boot ID and the network namespace.
func (c *Cluster) ranSinceBoot() bool {
	previous, _, readErr := c.settings.Dirs().Read()
	network, err := agentdirs.Network()
	return readErr == nil && err == nil && previous.Network == network
}

func (c *Cluster) holdsLease() bool { return keeper.HoldsLease(c.settings.RunDir) }

// claimIdentity returns once this host holds the node's identity. On an unchanged host that
// needs no other node, so a whole cluster can restart in any order.
func (c *Cluster) claimIdentity(ctx context.Context, d *datadir.Dir, start identity.Start, joinedBefore bool) error {
	moved, meshDown := c.identity.State().HostChanged(start), c.mesh.NeedsInterface()
	// A clone can look unchanged. Check before WireGuard comes up and diverts the original's traffic.
	if !moved && joinedBefore && meshDown {
		if original := c.findRunningCopy(ctx); original != "" {
			return c.refuseToStart(d, original, moved)
		}
	}
	if !c.identity.State().MustMove(start) {
		if err := c.identity.Update(func(s *identity.State) { s.Resume(start) }); err != nil {
			c.log.Warn("cannot record this node's address, so a clone of its disk would not be detected", "error", err)
		}
		return nil
	}
	// Another copy holds a newer claim. Leave the mesh, where this host would divert that copy's traffic.
	if c.identity.State().Superseded(start.Machine) {
		c.disconnectMesh()
		meshDown = true
	}
	outcome, err := c.move(ctx, d, start)
	if err != nil {
		if meshDown {
			c.disconnectMesh() // the move may have connected it
		}
		return err
	}
	if !outcome.Granted {
		return c.refuseToStart(d, outcome.Original, moved)
	}
	c.log.Info("this host has claimed the node's identity", "address", start.Address)
	return c.identity.Update(func(s *identity.State) { s.Grant(start, outcome) })
}

// findRunningCopy returns the address at which a server reaches this node already, or "", and records
// a claim of another copy. It is the only check for a clone with its original's address and hardware ID.
func (c *Cluster) findRunningCopy(ctx context.Context) (address string) {
	ctx, cancel := context.WithTimeout(ctx, cloneCheckTimeout)
	defer cancel()
	request := identity.Request{Address: c.hostAddress(), Probe: true}
	for _, r := range (identity.Client{Store: c.store}).AskAll(ctx, c.seeds.Addresses(), request, nil) {
		_ = c.recordClaims(identity.Claims{c.store.Machine(): r.Holder}) // logged, and followIdentity finds out again
		if r.Original.Presence == identity.Running {
			address = r.Original.Address
		}
	}
	return address
}

// refuseToStart stops this copy of a node that is running at the address other.
func (c *Cluster) refuseToStart(d *datadir.Dir, other string, moved bool) error {
	c.disconnectMesh()
	_ = os.Remove(d.PIDFile()) // otherwise the keeper process would restart the agent until the other copy is down for a moment
	if !moved && c.identity.State().Superseded(c.store.Machine()) {
		return lifecycle.RefusedError{Err: d.Superseded(other, c.hostAddress())}
	}
	return lifecycle.RefusedError{Err: d.Duplicate(other, c.hostAddress())}
}
