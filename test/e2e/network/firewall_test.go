//go:build integration

package network_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// dockerFirewall has the rules of a host with Docker and a strict firewall. It drops forwarded and incoming packets,
// except for the traffic between nodes. That uses TCP ports 7420 and 7421 for the agents, and UDP port 8472 for VXLAN.
const dockerFirewall = `
iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN
iptables -A FORWARD -j DOCKER-USER; iptables -A FORWARD -i docker0 ! -o docker0 -j ACCEPT
iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -A INPUT -p tcp --dport 7420:7421 -j ACCEPT; iptables -A INPUT -p udp --dport 8472 -j ACCEPT
iptables -P INPUT DROP; iptables -P FORWARD DROP`

const pages = `apiVersion: v1
kind: Service
metadata: {name: pages}
spec: {selector: {app: pages}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pages}
spec:
  replicas: 4
  selector: {matchLabels: {app: pages}}
  template:
    metadata: {labels: {app: pages}}
    spec:
      containers:
      - {name: c, image: busybox, imagePullPolicy: Never, command: [sh, -c, "mkdir /w; hostname >/w/index.html; exec httpd -f -p 8080 -h /w"], readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}}
`

// Two nodes with firewalls run in a cloud network that drops packets with pod source addresses. The agents must
// switch to the VXLAN tunnel, add their own allow rules, restore them after a firewall reload, and remove them in
// a purge.
func TestPodsInACloudBesideDocker(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	c.Net.Confine()
	before := map[*lab.Host]string{}
	for i := range 2 {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		h.Exec("sh", "-ec", dockerFirewall)
		before[h] = h.Exec("iptables", "-S")
		if i > 0 {
			c.Invite(h, "node")
		}
		h.Up()
		h.LoadImages("busybox")
		c.Hosts = append(c.Hosts, h)
	}
	server := c.Hosts[0]
	c.Hosts[1].LoadImages("dnsutils")
	server.TroupeIn(pages+"---\n"+e2e.PodManifest("ask", "dnsutils", []string{"sleep", "1h"}, "nodeName: m2"), "apply", "-f", "-")
	e2e.WaitPod(t, server, "ask", "is Ready", e2e.IsReady)
	server.Troupe("rollout", "status", "deployment", "pages", "--timeout=3m")
	all := strings.Fields(server.Troupe("get", "pods", "-l", "app=pages", "-o", "jsonpath={range .items[*]}{.metadata.name}={.status.podIP} {end}"))
	service := server.Troupe("get", "service", "pages", "-o", "jsonpath={.spec.clusterIP}")
	checkConnectivity := func(when string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, when+", a pod finds the service by its name", func() error {
			out, stderr, _ := server.TryTroupe("", "exec", "ask", "--", "dig", "+short", "+search", "+tries=1", "+timeout=1", "pages")
			if strings.TrimSpace(out) != service {
				return fmt.Errorf("%q %s", out, stderr)
			}
			return nil
		})
		for _, from := range all {
			name, _, _ := strings.Cut(from, "=")
			addresses := []string{service + " 80"}
			for _, to := range all {
				_, addr, _ := strings.Cut(to, "=")
				addresses = append(addresses, addr+" 8080")
			}
			for _, address := range addresses {
				lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s, %s reaches %s", when, name, address), func() error {
					command := append([]string{"exec", name, "--", "nc", "-w", "2"}, strings.Fields(address)...)
					if _, stderr, code := server.TryTroupe("", command...); code != 0 {
						return fmt.Errorf("code %d: %s", code, stderr)
					}
					return nil
				})
			}
		}
	}
	checkConnectivity("at first")
	if tunnelled := server.Troupe("get", "nodes", "-l", "troupe.sh/pod-network=tunnel", "-o", "name"); strings.Count(tunnelled, "\n") == 0 {
		t.Error("no node has switched to the tunnel")
	}
	for _, h := range c.Hosts {
		h.Exec("sh", "-ec", "iptables -F; iptables -X; "+dockerFirewall)
	}
	checkConnectivity("after the firewalls were reloaded")
	for _, h := range c.Hosts {
		h.Down("--purge")
		if after := h.Exec("iptables", "-S"); after != before[h] {
			t.Errorf("the firewall of %s was\n%sand is\n%s", h.Name, before[h], after)
		}
		h.Exec("nft", "flush", "ruleset")
	}
}
