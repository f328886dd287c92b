//go:build integration

package network_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// webOnTwoNodes runs a pod of web on every node except the third.
const webOnTwoNodes = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 90, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [m1]}]}}
          - {weight: 10, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [m2]}]}}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]
      containers: [{name: c, image: "troupe-test:1", args: [serve, --udp, "8080"], ports: [{name: http, containerPort: 8080}]}]
`

const friendsOnly = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{podSelector: {matchLabels: {friend: "yes"}}}], ports: [{port: http}]}]
`

// netnsRunner runs a function in the network namespace from which a test connects.
type netnsRunner func(func() error) error

// greet returns a troupe-test server's greeting, which identifies the server and the client. It contains "host: POD"
// and "from: ADDRESS".
func greet(from netnsRunner, network, address string) (response string, err error) {
	err = from(func() error {
		c, err := net.DialTimeout(network, address, 2*time.Second)
		if err != nil {
			return err
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(10 * time.Second))
		fmt.Fprint(c, "GET / HTTP/1.0\r\n\r\n")
		text := make([]byte, 1000)
		n, err := c.Read(text)
		response = string(text[:n])
		return err
	})
	return response, err
}

// awaitGreeting waits until six consecutive responses contain all of words.
func awaitGreeting(t *testing.T, from netnsRunner, address string, words ...string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s answers with %q", address, words), func() error {
		for range 6 {
			response, err := greet(from, "tcp", address)
			for _, word := range words {
				if !strings.Contains(response, word) {
					return fmt.Errorf("%q, %v", response, err)
				}
			}
		}
		return nil
	})
}

func awaitDropped(t *testing.T, from netnsRunner, address string) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "traffic to "+address+" is dropped", func() error {
		if response, err := greet(from, "tcp", address); !os.IsTimeout(err) {
			return fmt.Errorf("%q, %v", response, err)
		}
		return nil
	})
}

// TestTrafficBetweenNodes checks Service routing options and NetworkPolicies. The backends are on m1 and m2, the
// client pod is on m3, and the host "outside" is not in the cluster.
func TestTrafficBetweenNodes(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 2) // one server (m1) and two workers (m2, m3)
	m1, m2, m3, outside := c.Hosts[0], c.Hosts[1], c.Hosts[2], e2e.NewHost(t, lab.Options{Switch: c.Net})
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	m1.TroupeIn(webOnTwoNodes+"---\n"+e2e.PodManifest("client", "troupe-test", nil, "nodeName: m3"), "apply", "-f", "-")
	webOn := map[string]corev1.Pod{}
	for _, p := range e2e.WaitReady(t, m1, "web", 2) {
		webOn[p.Spec.NodeName] = p
	}
	if webOn["m1"].Name == "" || webOn["m2"].Name == "" {
		t.Fatal(m1.Troupe("get", "pods", "-o", "wide"))
	}
	client := m3.InPod(e2e.WaitPod(t, m1, "client", "is ready", e2e.IsReady).UID)
	service := func(t *testing.T, name, port, spec string) (ip string) {
		t.Helper()
		return m1.For(t).TroupeIn(fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {app: web}, ports: [{targetPort: 8080, %s}], %s}}", name, port, spec),
			"apply", "-f", "-", "-o", "jsonpath={.spec.clusterIP}")
	}
	t.Run("the same node, else the same zone", func(t *testing.T) {
		target := service(t, "near", "port: 80", "trafficDistribution: PreferSameNode") + ":80"
		awaitGreeting(t, m2.In, target, webOn["m2"].Name)
		for _, zone := range []string{"m1", "m2"} {
			m1.For(t).Troupe("label", "node", zone, corev1.LabelTopologyZone+"="+zone)
		}
		zonal := service(t, "zonal", "port: 80", "trafficDistribution: PreferSameZone") + ":80"
		for _, zone := range []string{"m1", "m2"} {
			m1.For(t).Troupe("label", "node", "m3", "--overwrite", corev1.LabelTopologyZone+"="+zone)
			awaitGreeting(t, client, target, webOn[zone].Name)
			awaitGreeting(t, client, zonal, webOn[zone].Name)
		}
	})
	t.Run("local traffic", func(t *testing.T) {
		target := service(t, "local", "port: 80, nodePort: 30080", "type: LoadBalancer, healthCheckNodePort: 30081, internalTrafficPolicy: Local, externalTrafficPolicy: Local") + ":80"
		awaitGreeting(t, m2.In, target, webOn["m2"].Name)
		awaitDropped(t, client, target)
		awaitGreeting(t, outside.In, m2.Addr.String()+":30080", webOn["m2"].Name, "from: "+outside.Addr.String())
		awaitDropped(t, outside.In, m3.Addr.String()+":30080")
		awaitGreeting(t, outside.In, m2.Addr.String()+":30081", "200 OK", `"localEndpoints":1`)
		awaitGreeting(t, outside.In, m3.Addr.String()+":30081", "503 Service Unavailable")
	})
	t.Run("session affinity", func(t *testing.T) {
		target := service(t, "sticky", "port: 80", "sessionAffinity: ClientIP") + ":80"
		awaitGreeting(t, client, target, "host: web-")
		first := webOn["m1"].Name
		if response, _ := greet(client, "tcp", target); !strings.Contains(response, first) {
			first = webOn["m2"].Name
		}
		awaitGreeting(t, client, target, first)
	})
	t.Run("source ranges", func(t *testing.T) {
		service(t, "ranged", "port: 81", "type: LoadBalancer, loadBalancerSourceRanges: ["+outside.Addr.String()+"/32]")
		awaitGreeting(t, outside.In, m3.Addr.String()+":81", "host: web-")
		service(t, "ranged", "port: 81", "type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]")
		awaitDropped(t, outside.In, m3.Addr.String()+":81")
	})
	t.Run("UDP and SCTP", func(t *testing.T) {
		udp, sctp := service(t, "udp", "port: 80, protocol: UDP, nodePort: 30053", "type: NodePort"), service(t, "sctp", "port: 80, protocol: SCTP", "")
		// Each attempt uses a new source port, so that conntrack treats it as a new flow, which may get the backend on
		// m2.
		port := uint16(2000)
		lab.Eventually(t, e2e.Timeout, "all arrive", func() error {
			_, err := greet(client, "udp", udp+":80")
			_, fromOutside := greet(outside.In, "udp", m3.Addr.String()+":30053")
			port++
			return errors.Join(err, fromOutside, sendSCTPInit(client, m2.InPod(webOn["m2"].UID), sctp, port, 80))
		})
	})
	t.Run("a network policy", func(t *testing.T) {
		h, all := m1.For(t), []string{webOn["m1"].Status.PodIP + ":8080", webOn["m2"].Status.PodIP + ":8080"}
		h.TroupeIn(friendsOnly, "apply", "-f", "-")
		for _, target := range all {
			awaitDropped(t, client, target)
		}
		port, server := uint16(3000), m2.InPod(webOn["m2"].UID)
		sctp := func(what string, passes bool) {
			lab.Eventually(t, e2e.Timeout, what, func() error {
				port++
				if err := sendSCTPInit(client, server, webOn["m2"].Status.PodIP, port, 8080); passes != (err == nil) || err != nil && !os.IsTimeout(err) {
					return fmt.Errorf("a packet of SCTP: %v", err)
				}
				return nil
			})
		}
		h.Troupe("label", "pod", "client", "friend=yes")
		for _, target := range all {
			awaitGreeting(t, client, target, "host: web-")
		}
		sctp("a TCP rule does not admit SCTP", false)
		h.TroupeIn(strings.Replace(friendsOnly, "{port: http}", "{port: http}, {protocol: SCTP, port: 8000, endPort: 8100}", 1), "apply", "-f", "-")
		sctp("an SCTP port range admits the packet", true)
		// Deleted rules are restored. They stay in force without the agent, which catches up when it returns.
		m2.For(t).Exec("nft", "delete", "table", "ip", "troupe-policies")
		awaitDropped(t, m1.InPod(webOn["m1"].UID), all[1])
		m2.For(t).Kill()
		awaitDropped(t, m1.InPod(webOn["m1"].UID), all[1])
		h.Troupe("delete", "networkpolicy", "web")
		m2.For(t).Up()
		awaitGreeting(t, m1.InPod(webOn["m1"].UID), all[1], "host: web-")
	})
}

// sendSCTPInit sends an SCTP INIT packet (RFC 9260) from port to address:target, and waits for it at port
// 8080. It uses raw sockets, which work even if the kernel has no SCTP.
func sendSCTPInit(from, to netnsRunner, address string, port, target uint16) error {
	var sender, receiver net.PacketConn
	open := func(c *net.PacketConn) func() error {
		return func() (err error) { *c, err = net.ListenPacket("ip4:132", "0.0.0.0"); return err }
	}
	if err := from(open(&sender)); err != nil {
		return err
	}
	defer sender.Close()
	if err := to(open(&receiver)); err != nil {
		return err
	}
	defer receiver.Close()
	packet := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, port), target)
	packet = append(packet, 0, 0, 0, 0, 0, 0, 0, 0)                                      // no tag yet, checksum
	packet = append(packet, 1, 0, 0, 20, 0, 0, 0, 7, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1) // INIT: tag, window, streams, first number
	binary.LittleEndian.PutUint32(packet[8:], crc32.Checksum(packet, crc32.MakeTable(crc32.Castagnoli)))
	if _, err := sender.WriteTo(packet, &net.IPAddr{IP: net.ParseIP(address)}); err != nil {
		return err
	}
	_ = receiver.SetDeadline(time.Now().Add(time.Second))
	got := make([]byte, 100)
	_, _, err := receiver.ReadFrom(got)
	if arrived := binary.BigEndian.Uint16(got[2:]); err == nil && arrived != 8080 {
		err = fmt.Errorf("it arrived at port %d, want 8080", arrived)
	}
	return err
}
