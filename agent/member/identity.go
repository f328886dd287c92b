package member

import (
	"context"
	"os"
	"time"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/nodemesh"
	"github.com/troupe-sh/troupe/cluster/identity"
)

// This file keeps a clone of a node's disk from starting while the original runs. A host must hold the
// latest claim on the node's identity, which the servers record; see package identity.

// cloneCheckTimeout bounds the delay of a boot while no server responds.
const cloneCheckTimeout = 4 * time.Second

// lastAddress returns the hostAddress with which this data directory last ran; "" if it is unknown.
// Earlier releases record it only with the peers while they listen in the mesh.
func (c *Cluster) lastAddress(saved nodemesh.Saved) string {
	if c.meshAddress.IsValid() && saved.Address.IsValid() {
		return c.settings.WithPort(saved.Address).String()
	}
	return c.identity.State().Own.Address
}

// claimIdentity returns once this host holds the node's identity. At an unchanged address that
// needs no other node, so a whole cluster can restart in any order.
func (c *Cluster) claimIdentity(ctx context.Context, d *datadir.Dir, lastAddress string, joinedBefore bool) error {
	address, meshDown := c.hostAddress(), c.mesh.NeedsInterface()
	moved := identity.Moved(lastAddress, address)
	// A clone can have an unchanged address. Check before WireGuard comes up and diverts the original's
	// traffic.
	if !moved && joinedBefore && meshDown {
		if original := c.findRunningCopy(ctx); original != "" {
			return c.refuseToStart(d, original, moved)
		}
	}
	if c.identity.State().Superseded(c.store.Machine()) {
		c.disconnectMesh()
		meshDown = true
	} else if !moved {
		if err := c.identity.Update(func(s *identity.State) { s.Resume(address) }); err != nil {
			c.log.Warn("cannot record this node's address, so a clone of its disk would not be detected", "error", err)
		}
		return nil
	}
	// The address has changed, or another copy has taken over: the servers must grant a new claim.
	outcome, err := c.move(ctx, d, lastAddress)
	if err != nil {
		if meshDown {
			c.disconnectMesh() // the move may have connected it
		}
		return err
	}
	if !outcome.Granted {
		return c.refuseToStart(d, outcome.Original, moved)
	}
	c.log.Info("this node has moved to a new address", "address", address)
	return c.identity.Update(func(s *identity.State) {
		s.Grant(outcome)
		s.Recovered = false
	})
}

// findRunningCopy returns the address at which a server reaches this node already, or "", and records
// a claim of another copy. Behind NAT, a clone at another site can have the address of its original.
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
