//go:build integration

package ingress_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// rivals compete with the ingress for port 80. The argument is the external IPs.
const rivals = `{apiVersion: v1, kind: Service, metadata: {name: external}, spec: {externalIPs: [%s], selector: {app: rival}, ports: [{port: 80, targetPort: 8080}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: balancer}, spec: {type: LoadBalancer, selector: {app: rival}, ports: [{port: 80, targetPort: 8080}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: rival, labels: {app: rival}}, spec: {nodeName: m1, containers: [{name: c, image: "troupe-test:1"}]}}
`

const hostPortPod = `{apiVersion: v1, kind: Pod, metadata: {name: host-port, labels: {app: host-port}}, spec: {nodeName: m2, containers: [{name: c, image: "troupe-test:1", ports: [{containerPort: 8080, hostPort: 80}]}]}}`

const proxyPeer = `{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, podSelector: {matchLabels: {app.kubernetes.io/name: troupe-ingress}}}`

const proxyOnly = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: proxy-only},
  spec: {podSelector: {}, ingress: [{from: [` + proxyPeer + `]}], egress: [{to: [` + proxyPeer + `]}]}}`

// network runs a function in the network namespace of a host or a pod.
type network func(func() error) error

func (in network) dial(address string) (conn net.Conn, err error) {
	err = in(func() error { conn, err = net.DialTimeout("tcp", address, 2*time.Second); return err })
	return conn, err
}

// visit returns a client that opens a new connection to address for each request.
func (in network) visit(address string) visitor {
	return visitor{&http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return in.dial(address) },
	}}}
}

func (in network) waitDropped(t *testing.T, address string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "packets to "+address+" are dropped", func() error {
		conn, err := in.dial(address)
		if err == nil {
			conn.Close()
		}
		if !os.IsTimeout(err) {
			return fmt.Errorf("the connection's error is %v", err)
		}
		return nil
	})
}

// TestIngressNetwork runs on nodes that need the VXLAN tunnel. The built-in ingress must keep port 80 against
// Services and host ports, or any tenant could intercept all sites. Each subtest builds on the previous ones.
// Backends echo their name ("host:") and their client's address ("from:").
func TestIngressNetwork(t *testing.T) {
	t.Parallel()
	c := e2e.NewCluster(t)
	c.Net.Confine()
	server := c.Host("m1")
	server.Options.Containerd = nil // so that it can reboot
	server.Up()
	c.Hosts = append(c.Hosts, server)
	worker := c.Host("m2")
	outside := network(e2e.NewHost(t, lab.Options{Switch: c.Net}).In)
	const site, kept, fromShop, secondary = "http://" + shopHost + "/", "the built-in ingress keeps this port", "host: shop-", "192.0.2.7"
	atServer, atWorker := outside.visit(server.Addr.String()+":80"), outside.visit(worker.Addr.String()+":80")
	step := func(name string, run func(t *testing.T)) {
		if !t.Run(name, run) {
			t.FailNow()
		}
	}
	// staysWithShop fails if a rival responds, from before the action until the proxy serves after it.
	staysWithShop := func(t *testing.T, v visitor, action func()) {
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		defer func() { cancel(); <-done }()
		go func() {
			defer close(done)
			for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
				if err := v.expect(http.MethodGet, site, "", fromShop); err != nil && strings.Contains(err.Error(), "200 OK") {
					t.Error(err)
					return
				}
			}
		}()
		action()
		v.wait(t, site, fromShop)
	}
	server.LoadImages("troupe-test")
	server.TroupeIn(shop(1), "apply", "-f", "-")
	server.Troupe("create", "namespace", "other")
	server.Troupe("create", "service", "loadbalancer", "older", "-n", "other", "--tcp=81:8080")
	server.Troupe("create", "ingress", "shop", "--rule="+shopHost+"/*=shop:80")
	atServer.wait(t, site, fromShop)

	step("Services do not take the port", func(t *testing.T) {
		staysWithShop(t, atServer, func() {
			server.TroupeIn("---\n"+fmt.Sprintf(rivals, fmt.Sprint(server.Addr, ",", worker.Addr, ",", secondary)), "apply", "-n", "other", "-f", "-")
			server.Troupe("patch", "service", "older", "-n", "other", "--type=merge", "-p", `{"spec":{"selector":{"app":"rival"},"ports":[{"port":80,"targetPort":8080}]}}`)
			server.Troupe("wait", "pod", "rival", "-n", "other", "--for=condition=Ready", "--timeout=3m")
			for _, name := range []string{"external", "balancer", "older"} {
				waitFor(t, server, kept, "why", "service", name, "-n", "other")
			}
		})
	})

	step("an external IP stops as soon as the host has that address", func(t *testing.T) {
		v := network(server.InPod(e2e.WaitReady(t, server, "shop", 1)[0].UID)).visit(secondary + ":80")
		v.wait(t, site, "host: rival")
		server.Exec("ip", "address", "add", secondary+"/32", "dev", "lo")
		defer server.Exec("ip", "address", "del", secondary+"/32", "dev", "lo")
		if err := v.expect(http.MethodGet, site, "", fromShop); err != nil {
			t.Error(err)
		}
	})

	step("a node keeps the port when it joins, against a pod, and when its agent restarts", func(t *testing.T) {
		staysWithShop(t, atWorker, func() {
			c.Invite(worker, "node")
			worker.Up()
			worker.LoadImages("troupe-test")
			server.TroupeIn(hostPortPod, "apply", "-n", "other", "-f", "-")
			waitFor(t, server, kept, "why", "pod", "host-port", "-n", "other")
			atWorker.wait(t, site, fromShop)
			worker.Kill()
			worker.Up()
		})
	})

	// The worker's firewall now admits only VXLAN (8472) and, by defaultDeny (ingress_test.go), the agent's own ports.
	worker.Exec("sh", "-ec", "iptables -A INPUT -p udp --dport 8472 -j ACCEPT\n"+defaultDeny)
	t.Cleanup(func() {
		worker.Exec("iptables", "-P", "INPUT", "ACCEPT")
		worker.Exec("nft", "delete", "table", "ip", "filter")
	})
	server.TroupeIn(e2e.PodManifest("tunnel", "troupe-test:1", []string{"serve"}, "nodeName: m2"), "apply", "-f", "-")
	pod := e2e.WaitPod(t, server, "tunnel", "is ready", e2e.IsReady)
	tunnel, fromTunnel := network(worker.InPod(pod.UID)), "X-Forwarded-For: "+pod.Status.PodIP
	service := tunnel.visit(server.Troupe("get", "service", "troupe-ingress", "-n", "kube-system", "-o", "jsonpath={.spec.clusterIP}") + ":80")
	// A node's proxy connects to backends from the first address of the node's pod CIDR.
	proxyOf := func(h *lab.Host) string {
		return netip.MustParsePrefix(server.Troupe("get", "node", h.Name, "-o", "jsonpath={.spec.podCIDR}")).Addr().Next().String()
	}

	step("a pod reaches its node's proxy through the Service, with its own address", func(t *testing.T) {
		service.wait(t, site, fromShop, fromTunnel, "from: "+proxyOf(worker)+":")
	})

	step("a policy selects the proxy, but not node ports or the host's other ports", func(t *testing.T) {
		server.Troupe("patch", "service", "shop", "-p", `{"spec":{"type":"NodePort","ports":[{"port":80,"nodePort":30080}]}}`)
		nodePort := worker.Addr.String() + ":30080"
		outside.visit(nodePort).wait(t, site, "from: "+proxyOf(worker)+":")
		server.TroupeIn(proxyOnly, "apply", "-f", "-")
		outside.waitDropped(t, nodePort)
		tunnel.waitDropped(t, proxyOf(server)+":22")

		// A new backend, because the proxy's connections to the old one are established.
		server.Troupe("patch", "deployment", "shop", "-p", `{"spec":{"template":{"spec":{"nodeName":"m1","hostname":"shop-new"}}}}`)
		atWorker.wait(t, site, "host: shop-new")
		waitFor(t, server, "the ingress proxy listens on port 80", "why", "--from", "tunnel", "--to", "troupe-ingress.kube-system:80")
		tunnel.visit(proxyOf(server)+":80").wait(t, site, fromShop, fromTunnel)

		server.Troupe("patch", "networkpolicy", "proxy-only", "--type=merge", "-p", `{"spec":{"ingress":[{}]}}`)
		outside.visit(nodePort).wait(t, site, fromShop)
		network(worker.In).visit("127.0.0.1:30080").wait(t, site, fromShop)
	})

	step("an administrator hands the port over", func(t *testing.T) {
		server.Troupe("delete", "service", "external", "older", "balancer", "-n", "other")
		worker.Kill()
		worker.Options.Flags = append(worker.Options.Flags, "--ingress=false")
		worker.Up()
		atWorker.wait(t, site, "host: host-port")
		service.wait(t, site, fromShop, fromTunnel, "from: "+proxyOf(server)+":")

		server.Troupe("expose", "pod", "rival", "-n", "other", "--type=LoadBalancer", "--port=80", "--target-port=8080")
		// The annotation gives port 80 to the namespace other.
		server.Troupe("annotate", "service", "troupe-ingress", "-n", "kube-system", "troupe.sh/yield-ports=80=other")
		atServer.wait(t, site, "host: rival")
		server.Troupe("annotate", "service", "troupe-ingress", "-n", "kube-system", "troupe.sh/yield-ports-")
		atServer.wait(t, site, fromShop)
	})

	step("a node keeps the port when it reboots", func(t *testing.T) {
		server.Troupe("expose", "pod", "host-port", "-n", "other", "--external-ip="+server.Addr.String(), "--port=80", "--target-port=8080")
		server.TroupeIn(strings.Replace(hostPortPod, "m2", "m1", 1), "apply", "-f", "-")
		waitFor(t, server, kept, "why", "pod", "host-port")
		staysWithShop(t, atServer, func() {
			server.Reboot()
			server.Up()
		})
	})
}
