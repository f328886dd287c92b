package nodehost

import (
	"github.com/moby/sys/userns"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/healthcheck"
	"github.com/troupe-sh/troupe/netproxy/nft"
)

// openServiceRules creates the adapters that forward the traffic of Services.
func (n *Node) openServiceRules(d *actors.MachineDeps) {
	rules := netproxy.Measure(nft.New(0))
	n.Agent.Metrics.MustRegister(rules)
	d.Table, d.Checks, d.LocalhostNodePorts = rules, healthcheck.New(n.Agent.Log), n.localhostNodePorts()
}

// localhostNodePorts reports whether node ports are served at 127.0.0.1. Recent kernels refuse
// the rules for that in a user namespace, and with them the whole table.
func (n *Node) localhostNodePorts() bool {
	if !n.Settings.LocalhostNodePorts {
		return false
	}
	if userns.RunningInUserNS() {
		n.Agent.Log.Info("node ports are not served at localhost, because the agent runs in a user namespace")
		return false
	}
	return true
}
