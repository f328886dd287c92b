package member

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/backoff"
)

// A node that has lost its cluster asks the servers at intervals that double between these bounds.
const (
	reconnectEvery = 2 * time.Second
	reconnectMax   = 16 * time.Second
)

// followIdentity exchanges claims and addresses with the servers at the start, and whenever this
// node is out of contact or Consul lists a server at a new address. If another copy has taken over, it
// restarts the agent, which is then refused unless that copy has stopped.
// A claim binds a node's identity to one host's address; see package identity.
func (c *Cluster) followIdentity(ctx context.Context) {
	ownClaim, machine := c.identity.State().Own, c.store.Machine()
	exitIfSuperseded := func(holder identity.Claim) {
		if holder.Supersedes(ownClaim) {
			_ = c.recordClaims(identity.Claims{machine: holder}) // otherwise the next agent finds out again
			c.exit(lifecycle.RestartError(fmt.Sprintf("the host at %s has claimed the identity of node %s", holder.Address, c.settings.Name)))
		}
	}
	var nextQuery time.Time
	for pause := reconnectEvery; ; {
		exitIfSuperseded(c.latestClaim(c.settings.Name, machine))
		requested := len(c.takeReconnect().Servers) > 0 || nextQuery.IsZero()
		unknown := c.discovery.UnknownServers()
		switch {
		case !requested && len(unknown) == 0 && c.inContact():
			pause, nextQuery = reconnectEvery, time.Now().Add(2*reconnectEvery) // leave time for a normal election before querying
		case requested || time.Now().After(nextQuery):
			c.askServers(ctx, append(c.serverAddresses(), unknown...), identity.Request{Address: c.tlsAddress(), Claim: ownClaim}, func(r identity.Response) { exitIfSuperseded(r.Holder) })
			pause, nextQuery = backoff.Next(pause, reconnectEvery, reconnectMax), time.Now().Add(pause)
		}
		if !lifecycle.Sleep(ctx, reconnectEvery) {
			return
		}
	}
}

// inContact reports whether this node has a leader that accepts it at its address.
func (c *Cluster) inContact() bool {
	name, machine := c.settings.Name, c.store.Machine()
	n := c.nodeObject(name, machine)
	if n == nil || c.Leader() == "" {
		return false
	}
	if !c.IsServer() && !c.workerFeed.Status().Current {
		return false
	}
	knownAddress := cmp.Or(c.meshedAddress(name, machine), c.publishedClaim(name, machine).Address)
	return knownAddress == c.tlsAddress() &&
		!slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeUnreachable })
}

// takeReconnect adopts the addresses of a pending "troupe reconnect".
func (c *Cluster) takeReconnect() agentdirs.Reconnect {
	request, err := c.settings.Dirs().TakeReconnect(c.adoptServerAddress)
	if err != nil {
		c.log.Warn("cannot read the request of \"troupe reconnect\": run it again", "error", err)
	}
	return request
}

// adoptServerAddress makes this node look for a server at an IP or IP:PORT, now and after a restart.
func (c *Cluster) adoptServerAddress(server string) {
	if ip, err := netip.ParseAddr(server); err == nil {
		server = c.settings.WithPort(ip).String()
	}
	c.log.Info("looking for a server at a new address", "address", server)
	if at, err := netip.ParseAddrPort(server); err == nil {
		c.mesh.Hint(at.Addr())
	}
	c.addSeed(server)
}

func (c *Cluster) addSeed(address string) {
	if known := c.seeds.Addresses(); !slices.Contains(known, address) {
		if err := c.seeds.Add(append(known, address)); err != nil {
			c.log.Warn("cannot save the server addresses for the next start", "error", err)
		}
	}
}

// askServers sends request to addresses and to every other address at which a server may be. It
// adopts the addresses and claims of each response, and then calls each, if that is not nil.
func (c *Cluster) askServers(ctx context.Context, addresses []string, request identity.Request, each func(identity.Response)) []identity.Response {
	addresses = slices.Concat(addresses, c.seeds.Addresses())
	for _, hint := range c.addressHints.Range {
		addresses = append(addresses, hint.(string))
	}
	return identity.Client{Store: c.store}.AskAll(ctx, addresses, request, func(r identity.Response) {
		c.addressHints.Store(r.Machine, r.Address)
		if at, err := netip.ParseAddrPort(r.Dialed); err == nil {
			c.mesh.Found(r.Servers.Nodes[r.Machine], at.Addr())
		}
		if !r.Moving {
			c.addSeed(r.Address)
		}
		if c.IsServer() {
			_ = c.recordClaims(r.Claims) // logged, and repeated while this server is out of contact
		}
		if each != nil {
			each(r)
		}
	})
}
