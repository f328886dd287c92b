//go:build integration && long

package sites_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Two of the three servers can be reached only through the mesh. A clone is a second host with a copy of a node's
// keys. Behind NAT, it can even have the same private address. Only one of the two may be a member.
func TestClonesAndMovesBehindNAT(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	vps := n.host("vps", n.internet)
	// home and office are each behind a NAT router, and vps is public (sites_test.go). Every site gives its first host
	// 192.168.1.2. A witness is a server that only votes.
	n.addSites()
	server, witness, worker := n.host("server", n.home.Switch), n.host("witness", n.home.Switch), n.host("worker", n.office.Switch)
	up(t, vps, "--wireguard")
	up(t, server, "--join", vps.JoinToken("server"))
	up(t, witness, "--join", vps.JoinToken("witness"))
	up(t, worker, "--join", vps.JoinToken("node"))
	waitPath(t, vps, "worker", "server", "via vps")
	// waitClaim waits until the cluster has recorded h's address as that of its node.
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
		expectUpFails(t, clone, nil, "node worker is already running")
	}

	t.Log("a clone replaces a node that is down, which is refused when it returns")
	worker.Down()
	up(t, clone)
	waitClaim(clone)
	expectUpFails(t, worker, nil, "already running at "+clone.Addr.String(), "took over its identity")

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

// The clone's vote would give the isolated server a quorum.
func TestACloneWithItsOriginalsAddressWaitsInAMinority(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	vps, isolated := n.host("vps", n.internet), n.host("isolated", n.internet)
	n.addSites()
	original, clone := n.host("server", n.home.Switch), n.host("server", n.office.Switch)
	if clone.Addr != original.Addr {
		t.Fatalf("the clone is at %s, and the original at %s", clone.Addr, original.Addr)
	}
	up(t, vps, "--wireguard")
	up(t, isolated, "--join", vps.JoinToken("server"))
	up(t, original, "--join", vps.JoinToken("server"))
	lab.Eventually(t, e2e.Timeout, "three servers vote", func() error {
		if members := vps.Troupe("members"); strings.Count(members, " voter ") != 3 {
			return errors.New(members)
		}
		return nil
	})
	original.Freeze()
	clone.Exec("sh", "-c", `mkdir -p "$1" && cd "$0" && cp -a pki seal.key journal journal.watermark seeds.json mesh.json "$1"`, original.Data, clone.Data)
	original.Thaw()
	for _, a := range []*lab.Host{vps, n.home.Router} {
		for _, b := range []*lab.Host{isolated, n.office.Router} {
			n.internet.Drop(a, b)
			n.internet.Drop(b, a)
		}
	}
	clone.TryUp("--wait=1s") // the agent keeps waiting
	waitLog(t, clone, "these do not respond: vps")
	e2e.WaitOutput(t, vps, "node/vps", "label", "--overwrite", "node", "vps", "side=majority")
	if _, _, code := isolated.TryTroupe("", "create", "configmap", "minority", "--request-timeout=15s"); code == 0 {
		t.Error("both sides of the partition accept writes")
	}
	n.internet.Heal()
	waitLog(t, clone, "node server is already running")
	e2e.WaitOutput(t, isolated, "side=majority", "get", "node", "vps", "--show-labels")
}

// After a power cut, a node can boot at a new address before it can reach a server. It then tries the mesh, and leaves
// that again once the server responds outside it.
func TestAMovedNodeStartsOnceItsServerIsReachable(t *testing.T) {
	t.Parallel()
	t.Run("the agent keeps running", func(t *testing.T) {
		moveWhileCutOff(t, func(n *network, _ *lab.Host) { n.internet.Heal() })
	})
	t.Run("a killed agent leaves the interface up", func(t *testing.T) {
		moveWhileCutOff(t, func(n *network, worker *lab.Host) {
			worker.KillProcesses("trouped")
			worker.Exec("ip", "link", "show", pathset.MeshName) // fails if the interface is gone
			n.internet.Heal()
			worker.TryUp("--wait=1s")
		})
	})
}

// moveWhileCutOff starts a worker at a new address while its server is unreachable, and calls heal once the worker
// has entered the mesh. The worker must then leave the mesh, claim the address and reconnect.
func moveWhileCutOff(t *testing.T, heal func(n *network, worker *lab.Host)) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	vps, worker := n.host("vps", n.internet), n.host("worker", n.internet)
	up(t, vps, "--wireguard")
	up(t, worker, "--join", vps.JoinToken("node"))
	worker.Down()
	worker.Reboot() // without a reboot, the worker would stay in the mesh
	n.internet.Move(worker)
	n.internet.Drop(worker, vps)
	n.internet.Drop(vps, worker)
	worker.TryUp("--wait=1s") // the agent keeps waiting
	waitInterface := func(want bool) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprintf("the worker has a WireGuard interface: %t", want), func() error {
			if links := worker.Exec("ip", "-brief", "link"); strings.Contains(links, pathset.MeshName) != want {
				return errors.New(links)
			}
			return nil
		})
	}
	waitLog(t, worker, "these do not respond: vps")
	waitInterface(true)

	heal(n, worker)
	waitInterface(false)
	e2e.WaitOutput(t, vps, "/"+worker.Addr.String()+":", "get", "node", "worker", "-o", `jsonpath={.metadata.annotations.troupe\.sh/address-claim}`)
	waitPath(t, vps, "worker", "vps", "direct")
}

func waitLog(t *testing.T, h *lab.Host, text string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, h.Name+" logs "+text, func() error {
		log, err := os.ReadFile(filepath.Join(h.Data, "trouped.log"))
		if err == nil && !strings.Contains(string(log), text) {
			err = fmt.Errorf("the log ends with: %s", log[max(0, len(log)-2000):])
		}
		return err
	})
}

const atMostOncePod = `
apiVersion: v1
kind: Pod
metadata: {name: once, annotations: {troupe.sh/at-most-once: "true"}}
spec:
  nodeName: worker
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, "86400"]}]
`

// An at-most-once pod is killed when its node's lease expires. A node that has only moved must renew its lease in
// time.
func TestANewAddressDoesNotInterruptAtMostOncePods(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, "failure: {silence: 2m, election: 2s, lease: 1m}")
	n.containerd = lab.StartContainerd(t)
	vps, worker := n.host("vps", n.internet), n.host("worker", n.internet)
	up(t, vps, "--wireguard")
	up(t, worker, "--join", vps.JoinToken("node"))
	worker.LoadImages("busybox")
	vps.TroupeIn(atMostOncePod, "apply", "-f", "-")
	e2e.WaitPod(t, vps, "once", "is ready", e2e.IsReady)
	before := e2e.Tasks(worker)

	worker.End()
	n.internet.Move(worker)
	up(t, worker)
	// A claim records the address of a node's identity, and a move raises its generation. AwaitLease is set while a
	// lease for the previous address may still be valid.
	lab.Eventually(t, e2e.Timeout, "the worker renews its lease under a new claim", func() error {
		state := identity.Open(filepath.Join(worker.Data, "pki", "identity.json"), slog.New(slog.DiscardHandler)).State()
		if state.Own.Generation == 0 || state.AwaitLease {
			return fmt.Errorf("its identity is %+v", state)
		}
		return nil
	})
	if after := e2e.Tasks(worker); !maps.Equal(after, before) {
		t.Errorf("the containers have changed from %v to %v", before, after)
	}
}
