package member

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"slices"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/nodemesh"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
)

// Mesh returns this node's part in the WireGuard mesh, which does nothing while that is off. c can
// be nil, and so is the result then.
func (c *Cluster) Mesh() *nodemesh.Mesh {
	if c == nil {
		return nil
	}
	return c.mesh
}

func (c *Cluster) newMesh(saved nodemesh.Saved) error {
	file := filepath.Join(c.settings.DataDir, datadir.MeshFile)
	if !c.store.Joined() && saved.Topology.Active() { // left by an interrupted join
		if err := os.Remove(file); err != nil {
			return err
		}
		saved = nodemesh.Saved{}
	}
	key, err := c.store.DeriveKey("wireguard")
	c.mesh = nodemesh.New(nodemesh.Config{
		Settings: c.settings, PrivateKey: key, File: file, Log: c.log,
		Addresses: func() settings.Addresses { return settings.Addresses{Own: c.address, Public: c.public} },
		InRaft:    c.inRaft,
	}, saved)
	return err
}

// connectMesh brings the mesh up from the saved peers, and starts its service. It needs no other node.
func (c *Cluster) connectMesh(ctx context.Context) error {
	if err := c.mesh.Connect(ctx); err != nil {
		return err
	}
	c.stopMesh = c.startServices(c.mesh.Service())
	return nil
}

// disconnectMesh takes the mesh down while another host, such as a clone of this one, may have this node's identity.
// The two would otherwise compete for the node's WireGuard sessions. It is called only before connectMesh.
func (c *Cluster) disconnectMesh() {
	if err := c.mesh.Disconnect(); err != nil {
		c.log.Warn(`this host can still divert the traffic of another copy of the node: run "troupe down" here`, "error", err)
	}
}

// otherAddress returns the second TLS address of a node that has a WireGuard interface: the host's if the
// node uses its mesh address, and otherwise the mesh address.
func (c *Cluster) otherAddress() netip.AddrPort {
	if c.meshAddress.IsValid() {
		return c.settings.WithPort(c.address)
	}
	if self, ok := c.mesh.Topology().Peer(c.settings.Name); ok {
		return c.settings.WithPort(mesh.Address(self.Pods))
	}
	return netip.AddrPort{}
}

// inRaft reports whether a server is in this server's Raft configuration.
func (c *Cluster) inRaft(p mesh.Peer) bool {
	if !c.started.Load() || c.raft == nil {
		return false
	}
	return slices.ContainsFunc(c.raft.Servers(), func(s raftlog.Server) bool {
		at, err := netip.ParseAddrPort(s.Address)
		return err == nil && at.Addr() == mesh.Address(p.Pods)
	})
}

func (c *Cluster) meshDeps(a *agent.Agent) nodemesh.Cluster {
	return nodemesh.Cluster{
		Hub: c.Hub(), Commit: a.Asker().Commit, Verify: a.Verify, Leads: a.Leads, InContact: c.inContact, Exit: c.exit,
		Server: c.IsServer(), Servers: c.serverAddresses, Store: c.store, Transport: c.Transport,
	}
}
