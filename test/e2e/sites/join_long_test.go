//go:build integration && long

package sites_test

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// block drops the host's incoming packets that match an nftables expression.
func block(h *lab.Host, rule string) (allow func()) {
	h.Exec("nft", "table inet block { chain input { type filter hook input priority 0; "+rule+" drop; }; }")
	return func() { h.Exec("nft", "delete table inet block") }
}

// A join through a closed port fails with the port to open, and the same token works afterwards. Unencrypted traffic
// causes a warning only for a node with a public address. Agents use TCP ports 7420 and 7421, and WireGuard uses UDP
// port 51820. Hosts on n.internet have public addresses (sites_test.go).
func TestAJoinWorksOrSaysWhy(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	server, node := n.host("server", n.internet), n.host("node", n.internet)
	// Both hosts also have a private network, which is not that of their default route.
	for h, address := range map[*lab.Host]string{server: "10.1.0.1/24", node: "10.1.0.2/24"} {
		h.Exec("ip", "link", "add", "private", "link", "eth0", "up", "type", "macvlan", "mode", "bridge")
		h.Exec("ip", "address", "add", address, "dev", "private")
		t.Cleanup(func() { h.Exec("ip", "link", "delete", "private") })
	}
	up(t, server, "--advertise", "10.1.0.1")
	join := []string{"--join", server.JoinToken("node")}

	allow := block(node, "tcp dport 7421")
	expectUpFails(t, node, join, "cannot reach this node at 10.1.0.2, TCP port 7421", "Allow TCP ports 7420 and 7421")
	allow()
	expectUpFails(t, node, append(join, "--wireguard"), "the cluster does not use WireGuard")
	if warnings := up(t, node, join...); strings.Contains(warnings, "not encrypted") {
		t.Errorf("a warning about a private network: %s", warnings)
	}
	node.End()
	up(t, node)
	// Members are sorted by name, so the first is "node".
	if address := lab.MembersOf(t, server).Members[0].Address; address != "10.1.0.2:7420" {
		t.Errorf("after a restart, the node is at %s", address)
	}

	public := n.host("public", n.internet)
	public.Exec("ip", "route", "add", "10.1.0.0/24", "dev", "eth0")
	if warnings := up(t, public, "--join", server.JoinToken("node")); !strings.Contains(warnings, "not encrypted") {
		t.Errorf("no warning about a public address: %s", warnings)
	}
	e2e.WaitOutput(t, server, "is not encrypted", "why", "node", "public")
	public.Troupe("leave", "--data-dir", public.Data, "--run-dir", public.Run)

	allow = block(server, "udp dport 51820")
	if _, stderr, code := server.TryTroupe("", "wireguard", "on", "--wait=10s"); code == 0 || !strings.Contains(stderr, "Preparing") {
		t.Errorf("wireguard on with a closed port: exit code %d: %s", code, stderr)
	}
	waitPath(t, server, "server", "node", "down")
	allow()
	server.Troupe("wireguard", "on")
	late := n.host("late", n.internet)
	late.Exec("ip", "route", "add", "10.1.0.0/24", "dev", "eth0")
	allow = block(server, "ip saddr "+late.Addr.String()+" udp dport 51820")
	join = []string{"--join", server.JoinToken("node")}
	expectUpFails(t, late, join, "no WireGuard handshake", "Allow UDP port 51820")
	allow()
	up(t, late, join...)
}

// TestEndpoints checks that the WireGuard mesh finds a working endpoint for each peer, agrees on an MTU, and
// repairs itself.
func TestEndpoints(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	vps, other := n.host("vps", n.internet), n.host("other", n.internet)
	// home and office are each behind a NAT router. Without a forwarded port, the path between them would need a relay.
	n.addSites()
	home, office := n.host("home", n.home.Switch), n.host("office", n.office.Switch)
	up(t, vps, "--wireguard")
	up(t, other, "--join", vps.JoinToken("node"))

	t.Log("IPv4 stops working between two nodes that have IPv6 addresses")
	vps.Exec("ip", "address", "add", "2001:db8::1/64", "dev", "eth0", "nodad")
	other.Exec("ip", "address", "add", "2001:db8::2/64", "dev", "eth0", "nodad")
	e2e.WaitOutput(t, vps, "2001:db8::2/64", "get", "node", "other", "-o", "yaml")
	n.internet.Drop(vps, other)
	n.internet.Drop(other, vps)
	e2e.WaitOutput(t, vps, "[2001:db8::", "wireguard", "status")
	waitPath(t, vps, "vps", "other", "direct")

	t.Log("a router forwards another port")
	n.home.Forward("udp", 4500, home, 51820)
	up(t, home, "--join", vps.JoinToken("node"), "--wireguard-endpoint", n.home.Router.Addr.String()+":4500", "--wireguard-mtu", "1280")
	up(t, office, "--join", vps.JoinToken("node"))
	waitPath(t, vps, "home", "office", "direct")
	pods := n.startPeers(vps)
	n.exchangeAll(pods)
	if link := office.Exec("ip", "link", "show", "troupe.wg"); !strings.Contains(link, "mtu 1280") {
		t.Errorf("another node does not use the lowest MTU: %s", link)
	}

	t.Log("a link loses large packets")
	n.office.Router.Exec("nft", "insert rule ip router forward meta length gt 1200 drop")
	e2e.WaitOutput(t, vps, "packets of 1280 bytes to or from node office are lost", "wireguard", "status")
	n.office.Router.Exec("nft", "flush chain ip router forward")

	t.Log("another program deletes the interface")
	office.Exec("ip", "link", "delete", "troupe.wg")
	n.exchangeAll(pods)

	t.Log("the saved peers are damaged")
	office.End()
	office.Exec("sh", "-c", `echo damaged >"$0/mesh.json"`, office.Data)
	up(t, office)
	e2e.WaitOutput(t, vps, "listens on 8080", "logs", podOn(pods, "office").Name)
	if packets := n.plainTextPackets(pods, n.internet); packets > 0 {
		t.Errorf("%d packets show the payload", packets)
	}
}
