//go:build integration && long

package reachability_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/hostsoftware"
	"github.com/troupe-sh/troupe/test/lab/reachability"
)

// checkBeside tests both orders of installation, which decide between netfilter hooks and routing rules of equal
// priority. For the first, the agents restart on hosts without their rules, as after a boot. A program is the firewall
// rules and routes of other host software, such as Docker or Tailscale. Beside it, each cell (a sender and a target) of
// the table in test/lab/reachability must still hold.
func (c *cluster) checkBeside(t *testing.T, program hostsoftware.Program) {
	expectations := expectationsBeside(c.mode, program)
	tables := map[*node][]string{}
	for _, n := range slices.Backward(c.nodes) {
		tables[n] = stopAndDeleteRules(n.host.For(t))
	}
	c.install(t, program)
	t.Cleanup(func() { c.remove(t, program) })
	if c.mode == reachability.CNIBridge && program.Name == hostsoftware.Tailscale.Name {
		c.excludePodsFromVPN(t)
	}
	otherProxy := program.ServiceProxy || c.mode == reachability.OtherProxy
	for _, n := range c.nodes {
		n.addFlags(fmt.Sprint("--service-rules=", !otherProxy)) // the last value wins
		n.host.For(t).Up()
	}
	for _, n := range c.nodes {
		waitForTables(t, n.host.For(t), tables[n])
	}
	t.Run("before-the-agent", func(t *testing.T) { c.checkEveryCell(t, expectations) })

	c.remove(t, program)
	c.install(t, program)
	t.Run("after-the-agent", func(t *testing.T) { c.checkEveryCell(t, expectations) })
}

// excludePodsFromVPN is the step that docs/start/requirements.md leaves to the users of a CNI plugin. Priority 5000
// puts the rule before Tailscale's.
func (c *cluster) excludePodsFromVPN(t *testing.T) {
	for _, n := range c.nodes {
		for family, flag := range []string{"-4", "-6"} {
			n.host.For(t).Exec("ip", flag, "rule", "add", "priority", "5000", "to", podRanges[family].String(), "table", "main")
		}
	}
}

// stopAndDeleteRules stops an agent, deletes its routing rules and nftables tables, and returns the tables.
func stopAndDeleteRules(h *lab.Host) []string {
	h.End()
	tables := agentTables(h)
	h.Exec("nft", "delete "+strings.Join(tables, "delete "))
	h.Exec("sh", "-ec", `for family in -4 -6; do
		ip $family rule flush
		ip $family rule add priority 32766 table main
	done`)
	return tables
}

func agentTables(h *lab.Host) []string {
	all := slices.Collect(strings.Lines(h.Exec("nft", "list", "tables")))
	return slices.DeleteFunc(all, func(table string) bool { return !strings.Contains(table, " troupe") })
}

func waitForTables(t *testing.T, h *lab.Host, want []string) {
	lab.Eventually(t, e2e.Timeout, h.Name+" has its nftables tables", func() error {
		tables := agentTables(h)
		for _, table := range want {
			if !slices.Contains(tables, table) {
				return fmt.Errorf("missing: %s", table)
			}
		}
		return nil
	})
}

// expectationsBeside omits the cells that the program decides: it may block what Troupe merely leaves
// open, and the Service proxies of hostsoftware have no load balancers.
func expectationsBeside(mode reachability.Mode, program hostsoftware.Program) map[reachability.Pair]reachability.Access {
	expectations := reachability.Expectations(mode)
	maps.DeleteFunc(expectations, func(cell reachability.Pair, access reachability.Access) bool {
		return access == reachability.Exposed || program.ServiceProxy && cell.To == reachability.RemoteBalancer
	})
	return expectations
}

func (c *cluster) install(t *testing.T, program hostsoftware.Program) {
	for _, n := range c.nodesWith(program) {
		program.Install(n.host.For(t), c.softwareSetup(n))
	}
}

func (c *cluster) remove(t *testing.T, program hostsoftware.Program) {
	for _, n := range c.nodesWith(program) {
		program.Remove(n.host.For(t), c.softwareSetup(n))
	}
}

func (c *cluster) nodesWith(program hostsoftware.Program) []*node {
	if program.Tunnel != "" { // it leads nowhere, and the remote node needs its default route
		return c.lanNodes()
	}
	return c.nodes
}

func (c *cluster) softwareSetup(n *node) hostsoftware.Setup {
	lan := n.host.Options.Switch
	setup := hostsoftware.Setup{
		LAN:       []netip.Prefix{netip.PrefixFrom(n.host.Addr, lan.Prefix.Bits()), netip.PrefixFrom(n.host.Addr6, lan.Prefix6.Bits())},
		PodRanges: podRanges[:], ServiceRanges: serviceRanges[:],
	}
	for _, b := range c.backends {
		for family, addr := range b.addrs {
			for _, protocol := range []string{"tcp", "udp"} {
				setup.Services = append(setup.Services, hostsoftware.Service{
					Protocol: protocol, NodePort: b.nodePort,
					ClusterIP: netip.AddrPortFrom(b.clusterIPs[family], echoPort), Endpoint: netip.AddrPortFrom(addr, echoPort),
				})
			}
		}
	}
	return setup
}
