//go:build integration && long

package sites_test

import (
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Two of the three servers can be reached only through the mesh.
func TestClonesAndMovesBehindNAT(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	vps := n.host("vps", n.internet)
	n.addSites()
	server, witness, worker := n.host("server", n.home.Switch), n.host("witness", n.home.Switch), n.host("worker", n.office.Switch)
	up(t, vps, "--wireguard")
	up(t, server, "--join", token(vps, "server"))
	up(t, witness, "--join", token(vps, "witness"))
	up(t, worker, "--join", token(vps, "node"))
	waitPath(t, vps, "worker", "server", "via vps")
	waitClaim := func(h *lab.Host) {
		t.Helper()
		e2e.WaitOutput(t, vps, "/"+h.Addr.String()+":", "get", "node", h.Name, "-o", `jsonpath={.metadata.annotations.troupe\.sh/address-claim}`)
	}

	t.Log("clones at a third site are refused, whether or not they have the original's address")
	site := n.internet.NewSite()
	var clone *lab.Host
	for _, sameAddress := range []bool{true, false} {
		clone = n.host("worker", site.Switch)
		if (clone.Addr == worker.Addr) != sameAddress {
			t.Fatalf("the clone is at %s, and the original at %s", clone.Addr, worker.Addr)
		}
		worker.Exec("sh", "-c", `mkdir -p "$1" && cd "$0" && cp -a pki feed seeds.json mesh.json "$1"`, worker.Data, clone.Data)
		refused(t, clone, nil, "node worker is already running")
	}

	t.Log("a clone replaces a node that is down, which is refused when it returns")
	worker.Down()
	up(t, clone)
	waitClaim(clone)
	refused(t, worker, nil, "already running at "+clone.Addr.String(), "took over its identity")

	t.Log("the witness gets a new address")
	witness.Down()
	n.home.Move(witness)
	up(t, witness)
	waitClaim(witness)

	t.Log("the only public server gets a new address")
	vps.Down()
	n.internet.Move(vps)
	for _, h := range []*lab.Host{server, witness, clone} {
		h.Troupe("reconnect", vps.Addr.String(), "--data-dir", h.Data, "--run-dir", h.Run)
	}
	up(t, vps)
	waitClaim(vps)
	waitPath(t, vps, "worker", "server", "via vps")
}
