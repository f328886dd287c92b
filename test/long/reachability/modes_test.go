//go:build integration && long

package reachability_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/reachability"
)

const cniPlugins = "/usr/lib/cni"

// modeSetups has, for each kind of pod network, the steps that configure it before and after the agents start. The
// cluster has a server and a worker on one LAN. Its ranges and addresses are indexed by family, with IPv4 first
// (cluster_test.go).
var modeSetups = map[reachability.Mode]struct{ beforeAgents, afterAgents func(*cluster) }{
	reachability.Routed:            {nil, waitForPodRoutes("eth0")},
	reachability.VXLAN:             {dropPodAddresses, waitForPodRoutes(pathset.TunnelName)},
	reachability.WireGuard:         {func(c *cluster) { c.server.addFlags("--wireguard") }, nil},
	reachability.CNIBridge:         {configureBridges, connectBridges},
	reachability.AdditionalNetwork: {withFlags("--cni-bin-dir", cniPlugins), defineAdditionalNetwork},
	reachability.OtherProxy:        {withFlags("--service-rules=false"), startKubeProxy},
}

func withFlags(flags ...string) func(*cluster) {
	return func(c *cluster) {
		for _, n := range c.nodes {
			n.addFlags(flags...)
		}
	}
}

func waitForPodRoutes(link string) func(*cluster) {
	return func(c *cluster) {
		lab.Eventually(c.t, e2e.Timeout, "pod traffic uses "+link, func() error {
			for family, flag := range []string{"-4", "-6"} {
				if route := c.server.host.Exec("ip", flag, "route", "show", c.worker.podCIDRs[family]); !strings.Contains(route, "dev "+link) {
					return errors.New("the route is " + route)
				}
			}
			return nil
		})
	}
}

// dropPodAddresses makes the nodes choose the tunnel. The LAN still carries the other hosts' probes.
func dropPodAddresses(c *cluster) { c.lan.ConfineBetween(c.server.host, c.worker.host) }

// The bridge and its masquerading follow docs/operate/cni.md.
const (
	bridgeConfig = `{"cniVersion": "1.0.0", "name": "pods", "plugins": [{
		"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true,
		"capabilities": {"ipRanges": true}, "ipam": {"type": "host-local", "dataDir": %q}}]}`
	bridgeMasquerading = `table inet pods { chain postrouting {
		type nat hook postrouting priority srcnat
		ip saddr %[1]s ip daddr != %[1]s masquerade
		ip6 saddr %[2]s ip6 daddr != { %[2]s, ff00::/8 } masquerade
	}; }`
)

func configureBridges(c *cluster) {
	c.server.addFlags("--pod-network", "cni")
	for _, n := range c.nodes {
		dir := filepath.Join(n.host.Dir, "cni")
		must.Succeed(c.t, os.Mkdir(dir, 0o755))
		must.Succeed(c.t, os.WriteFile(filepath.Join(dir, "10-pods.conflist"), fmt.Appendf(nil, bridgeConfig, filepath.Join(dir, "ipam")), 0o644))
		n.addFlags("--cni-conf-dir", dir, "--cni-bin-dir", cniPlugins)
		n.host.Exec("nft", fmt.Sprintf(bridgeMasquerading, podRanges[0], podRanges[1]))
		c.cleanUp(n, "nft delete table inet pods; ip link delete cni0")
	}
}

func connectBridges(c *cluster) {
	addRoutes(c.server.host, c.worker.podCIDRs, c.worker)
	addRoutes(c.worker.host, c.server.podCIDRs, c.server)
}

// cleanUp runs a script on a node when the test ends. The lab reports whatever it fails to remove.
func (c *cluster) cleanUp(n *node, script string) {
	c.t.Cleanup(func() { _ = n.host.Command(context.Background(), "sh", "-c", script).Run() })
}

const additionalNetworkManifest = `apiVersion: k8s.cni.cncf.io/v1
kind: NetworkAttachmentDefinition
metadata: {name: lan}
spec:
  config: '{"cniVersion": "1.0.0", "type": "macvlan", "master": "eth0", "capabilities": {"ips": true}, "ipam": {"type": "static"}}'
`

// additionalAddrs returns addresses of the additional network, which is a second subnet on the nodes' LAN.
func additionalAddrs(number int) addrPair {
	return parsePair(fmt.Sprint("192.168.50.", number), fmt.Sprint("fd50::", number))
}

func defineAdditionalNetwork(c *cluster) {
	root, err := lab.Root()
	must.Succeed(c.t, err)
	c.server.host.Troupe("apply", "-f", filepath.Join(root, "deploy", "network-attachments.yaml"))
	c.server.host.Troupe("wait", "--for=condition=Established", "crd/network-attachment-definitions.k8s.cni.cncf.io")
	c.apply(additionalNetworkManifest)
}

func startKubeProxy(c *cluster) {
	kubeconfig := e2e.Kubeconfig(c.t, c.server.host)
	for _, n := range c.nodes {
		c.cleanUp(n, "nft delete table ip kube-proxy; nft delete table ip6 kube-proxy")
		proxy := n.host.Command(c.t.Context(), lab.KubeProxy(c.t), "--proxy-mode=nftables", "--hostname-override", n.name,
			"--kubeconfig", kubeconfig, "--master", fmt.Sprintf("https://%s:%d", c.server.host.Addr, apiPort),
			"--cluster-cidr", fmt.Sprint(podRanges[0], ",", podRanges[1]),
			"--conntrack-max-per-core=0") // that limit is shared by all network namespaces
		var log bytes.Buffer
		proxy.Stderr = &log
		must.Succeed(c.t, proxy.Start())
		c.t.Cleanup(func() {
			if err := proxy.Wait(); c.t.Failed() {
				c.t.Logf("kube-proxy on %s: %v\n%s", n.name, err, &log)
			}
		})
	}
}
