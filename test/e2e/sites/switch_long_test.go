//go:build integration && long

package sites_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// fencedPod is a pod that is killed when its node's lease expires.
const fencedPod = `{apiVersion: v1, kind: Pod, metadata: {name: fenced, labels: {app: fenced}, annotations: {troupe.sh/at-most-once: "true"}},
  spec: {nodeName: m2, containers: [{name: c, image: "troupe-test:1", args: [serve]}]}}`

// A default-deny firewall that allows only what the manual lists.
const firewall = `table inet host {
	chain input { type filter hook input priority 0; policy drop; ct state established,related accept; iif lo accept
		iifname eth0 ip saddr 192.168.77.0/24 tcp dport { 7420, 7421 } accept; udp dport 51820 accept; }
	chain forward { type filter hook forward priority 0; policy drop; }
}`

// Neither switch may fail a request or restart a pod, not even fencedPod, which depends on uninterrupted
// heartbeats. A packet capture shows whether pod traffic is encrypted.
func TestARunningClusterTurnsWireGuardOnAndOff(t *testing.T) {
	t.Parallel()
	for _, discovery := range []string{"tokens", "Consul"} {
		t.Run(discovery, func(t *testing.T) {
			c := e2e.NewDetectingCluster(t, "silence: 20s, lease: 30s, election: 2s")
			if discovery == "Consul" {
				c.WithConsul()
			}
			c.Start(3, 1) // three servers (m1, m2, m3) and one worker (m4)
			first, worker, n := c.Hosts[0], c.Hosts[3], &network{t: t, hosts: map[string]*lab.Host{}}
			for _, h := range c.Hosts {
				n.hosts[h.Name] = h
			}
			worker.Exec("nft", firewall)
			t.Cleanup(func() { worker.Exec("nft", "delete table inet host") })
			// Each node gets one pod. plainTextPackets counts the packets in which their traffic is readable
			// (sites_test.go).
			pods := n.startPeers(first)
			first.TroupeIn(fencedPod, "apply", "-f", "-")
			before := e2e.Identities(append(e2e.WaitReady(t, first, "fenced", 1), pods...))
			if n.plainTextPackets(pods, c.Net) == 0 {
				t.Fatal("the capture does not show the payload without WireGuard")
			}
			routeOf := func() (route string) {
				return worker.Exec("nsenter", "--net="+worker.Run+"/netns/"+string(podOn(pods, worker.Name).UID)+"/net", "ip", "route", "show", "default")
			}
			traffic := e2e.StartTraffic(t, worker, "http://"+podOn(pods, first.Name).Status.PodIP+":8080/")

			first.Troupe("wireguard", "on")
			if packets := n.plainTextPackets(pods, c.Net); packets > 0 {
				t.Errorf("%d packets show the payload", packets)
			}
			// WireGuard's headers take 80 of the link's 1500 bytes.
			if route := routeOf(); !strings.Contains(route, "mtu 1420") {
				t.Errorf("a running pod has the route %s", route)
			}
			late := c.Host("m5")
			c.Invite(late, "node")
			late.Up()
			waitPath(t, first, late.Name, worker.Name, "direct")
			late.Troupe("leave", "--data-dir", late.Data, "--run-dir", late.Run)

			c.Hosts[1].Troupe("wireguard", "off")
			lab.Eventually(t, e2e.Timeout, "the mesh is gone", func() error {
				for _, h := range c.Hosts {
					if links := h.Exec("ip", "-brief", "link"); strings.Contains(links, "troupe.wg") || strings.Contains(routeOf(), "mtu") {
						return fmt.Errorf("%s: %s%s", h.Name, links, routeOf())
					}
				}
				return c.Voters(first, 3)
			})
			if n.plainTextPackets(pods, c.Net) == 0 {
				t.Error("the traffic is still encrypted")
			}
			traffic.StopAndCheck(t)
			e2e.CheckUnchanged(t, "after both changes", before, e2e.Identities(append(e2e.WaitReady(t, first, "fenced", 1), e2e.WaitReady(t, first, "peer", len(pods))...)))
		})
	}
}
