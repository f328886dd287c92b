//go:build integration && long

package sites_test

import (
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The only public server (vps) gets a new address. To rule out a clone, it needs the confirmation of two servers
// that it cannot dial, and that keep their quorum without it. They are behind NAT, so they must find it in Consul
// and connect to it. The annotation address-claim records the accepted move.
func TestNodesBehindNATFindAMovedServerInConsul(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	vps := n.host("vps", n.internet)
	// home and office are private networks, each behind its own NAT router (sites_test.go). A witness is a server that
	// only votes.
	n.addSites()
	server, witness, worker := n.host("server", n.home.Switch), n.host("witness", n.home.Switch), n.host("worker", n.office.Switch)
	consul := n.internet.StartConsul()
	for _, h := range n.hosts {
		h.Options.Flags = append(h.Options.Flags, "--cluster", "main", "--consul", consul.Address)
	}
	up(t, vps, "--wireguard")
	up(t, server, "--join", vps.JoinToken("server"))
	up(t, witness, "--join", vps.JoinToken("witness"))
	up(t, worker, "--join", vps.JoinToken("node"))
	// Neither site can dial the other, so vps relays the WireGuard traffic between the worker and the server.
	waitPath(t, vps, "worker", "server", "via vps")

	vps.Down()
	n.internet.Move(vps)
	up(t, vps)
	e2e.WaitOutput(t, server, "/"+vps.Addr.String()+":", "get", "node", vps.Name, "-o", `jsonpath={.metadata.annotations.troupe\.sh/address-claim}`)
	waitPath(t, vps, "worker", "server", "via vps")
}
