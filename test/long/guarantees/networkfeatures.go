package guarantees

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	addressPool = "192.168.77.200-192.168.77.209"
	apiIP       = "192.168.77.200" // the API gets the pool's first address
	ipv6Port    = 30086
)

func verifyWireGuard(c *cluster) { c.awaitMesh(true) }

// awaitMesh waits until all nodes route each other's pods through WireGuard, or until none does.
func (c *cluster) awaitMesh(on bool) {
	c.eventually(fmt.Sprint("guarantee 5: pod traffic uses WireGuard: ", on), func() error {
		for _, from := range c.nodes {
			for _, to := range without(c.nodes, from) {
				pod := netip.MustParsePrefix(c.podCIDRs[to.Name][0]).Addr().Next().Next()
				route, err := from.Command(c.t.Context(), "ip", "route", "get", pod.String()).CombinedOutput()
				if err != nil || strings.Contains(string(route), "troupe.wg") != on {
					return fmt.Errorf("the route from %s to the pods of %s is %s", from, to, route)
				}
			}
		}
		return nil
	})
}

func deployIPv6Service(c *cluster) {
	c.apply(fmt.Sprintf(`apiVersion: v1
kind: Service
metadata: {name: web6}
spec: {type: NodePort, ipFamilies: [IPv6], selector: {app: web}, ports: [{port: 8080, nodePort: %d}]}`, ipv6Port))
}

func verifyIPv6(c *cluster) {
	for _, n := range c.podNodes() {
		c.awaitAllBackends(e2e.URL(n.Addr6, ipv6Port))
	}
}

// configureCNI sets up the reference plugins. addPodRoutes does the rest of a network add-on's job.
func configureCNI(c *cluster, n *node) []string {
	dir := filepath.Join(n.Dir, "cni")
	must.Succeed(c.t, os.MkdirAll(dir, 0o755))
	routes := `{"dst": "0.0.0.0/0"}`
	if c.has(dualStack) {
		routes += `, {"dst": "::/0"}`
	}
	must.Succeed(c.t, os.WriteFile(filepath.Join(dir, "10-pods.conflist"), fmt.Appendf(nil, `{"cniVersion": "1.0.0", "name": "pods", "plugins": [
		{"type": "ptp", "capabilities": {"ipRanges": true}, "ipam": {"type": "host-local", "dataDir": %q, "routes": [%s]}}]}`, dir, routes), 0o644))
	return []string{"--cni-conf-dir", dir, "--cni-bin-dir", "/usr/lib/cni", "--cni-netns-dir", filepath.Join(dir, "netns")}
}

func (c *cluster) readPodCIDRs() {
	families := 1
	if c.has(dualStack) {
		families = 2
	}
	c.podCIDRs = map[string][]string{}
	c.eventually("guarantee 5: each node has a pod CIDR of each family", func() error {
		list, err := c.nodes[0].api.CoreV1().Nodes().List(e2e.RequestContext(c.t), metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, n := range list.Items {
			if c.podCIDRs[n.Name] = n.Spec.PodCIDRs; len(n.Spec.PodCIDRs) != families {
				return fmt.Errorf("%s has %v", n.Name, n.Spec.PodCIDRs)
			}
		}
		return nil
	})
}

// addPodRoutes also adds routes to the client, because the plugins do not masquerade the pods' reports to it.
func (c *cluster) addPodRoutes() {
	for _, to := range c.nodes {
		others := []*lab.Host{c.client}
		for _, n := range without(c.nodes, to) {
			others = append(others, n.Host)
		}
		gateways := []netip.Addr{to.Addr, to.Addr6}
		for _, from := range others {
			for family, cidr := range c.podCIDRs[to.Name] {
				from.Exec("ip", "route", "replace", cidr, "via", gateways[family].String())
			}
		}
	}
}

func configureConsul(c *cluster, _ *node) []string {
	if c.consul == nil {
		c.consul = c.network.StartConsul()
	}
	return []string{"--cluster", lab.ClusterName, "--consul", c.consul.Address}
}

func deployLoadBalancer(c *cluster) {
	c.troupe("expose", "deployment", "web", "--name=public", "--type=LoadBalancer", "--port=80", "--target-port=8080")
	for _, owner := range []string{"ingress/web", "service/public"} {
		c.eventually(owner+" has a floating address", func() error {
			ip, err := netip.ParseAddr(c.troupe("get", owner, "-o", "jsonpath={.status.loadBalancer.ingress[0].ip}"))
			if err != nil || ip.Less(netip.MustParseAddr(apiIP)) {
				return fmt.Errorf("it has %s", ip)
			}
			c.floatingIPs = append(c.floatingIPs, ip.String())
			return nil
		})
	}
}

func verifyFloatingAddresses(c *cluster) {
	for _, ip := range append([]string{apiIP}, c.floatingIPs...) {
		c.awaitHolder(ip, c.podNodes()...)
	}
}

// awaitHolder waits until exactly one host responds for a floating address, and that host is a candidate.
func (c *cluster) awaitHolder(ip string, candidates ...*node) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("guarantee 5: one of %s holds %s", candidates, ip), func() error {
		holders, err := c.client.WhoAnswers(netip.MustParseAddr(ip))
		must.Succeed(c.t, err)
		if len(holders) != 1 || !slices.ContainsFunc(candidates, func(n *node) bool { return n.Addr == holders[0] }) {
			return fmt.Errorf("its holders are %v", holders)
		}
		return nil
	})
}
