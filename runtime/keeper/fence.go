package keeper

import (
	"maps"
	"time"

	"github.com/troupe-sh/troupe/internal/cgroupkill"
)

// This file keeps the node's lease in force while the keeper hangs, and when it is replaced.

// fenceIfExpired kills the containers that need the lease if it has expired. The keeper does that too, but
// the leader replaces their pods long before a hung keeper is replaced.
func (c *Client) fenceIfExpired() {
	if left := c.LeaseLeft(); left > 0 {
		c.fence.Reset(left)
		return
	}
	if HoldsLease(c.cfg.RunDir) { // the previous agent got a longer lease, as for an upgrade
		c.fence.Reset(time.Second)
		return
	}
	c.mu.Lock()
	cgroups := maps.Clone(c.leased)
	c.mu.Unlock()
	for id, group := range cgroups {
		if err := cgroupkill.All(group); err != nil {
			c.cfg.Log.Error("cannot kill a container after the node's lease expired", "container", id, "error", err)
		}
	}
}

// saveLease stores the renewals that the previous keeper has missed. Without them, the next keeper would
// kill the containers as soon as it starts. No keeper may be running.
func (c *Client) saveLease() error {
	c.mu.Lock()
	expiry, needed := c.leaseExpiry, len(c.leased) > 0
	c.mu.Unlock()
	if !needed {
		return nil
	}
	file, saved, err := OpenLeaseFile(c.cfg.RunDir)
	if err != nil || saved >= expiry {
		return err
	}
	return file.Save(expiry)
}
