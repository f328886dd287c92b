//go:build integration

package sites_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// marker fills the payload that pods exchange.
const marker = "payload-in-plain-text."

// peers is a DaemonSet with one pod on each node.
const peers = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: peer}
spec:
  selector: {matchLabels: {app: peer}}
  template:
    metadata: {labels: {app: peer}}
    spec:
      containers: [{name: peer, image: "troupe-test:1", args: [serve]}]
`

// network is an internet with two sites behind NAT, whose first hosts have the same address.
type network struct {
	t            *testing.T
	internet     *lab.Switch
	home, office *lab.Site
	containerd   *lab.Containerd // nil: each host has its own, and can reboot
	settings     string
	hosts        map[string]*lab.Host
}

func newNetwork(t *testing.T, settings string) *network {
	// Wait until the test host has CPU capacity, and reserve it for three agents.
	lab.Admit(t, 3)
	return &network{t: t, internet: lab.NewInternet(t), settings: settings, hosts: map[string]*lab.Host{}}
}

// addSites must follow the creation of the first public host, whose address the guide shows.
func (n *network) addSites() { n.home, n.office = n.internet.NewSite(), n.internet.NewSite() }

func (n *network) host(name string, on *lab.Switch) *lab.Host {
	n.hosts[name] = lab.NewHost(n.t, lab.Options{Name: name, Switch: on, Containerd: n.containerd, Hostname: n.containerd == nil, Settings: n.settings})
	return n.hosts[name]
}

func up(t *testing.T, h *lab.Host, flags ...string) (stderr string) {
	t.Helper()
	out, stderr, code := h.TryUp(flags...)
	if code != 0 {
		t.Fatalf("troupe up on %s: exit code %d: %s%s", h.Name, code, out, stderr)
	}
	return stderr
}

// expectUpFails fails the test unless the host's agent does not start, and the output has all of want.
func expectUpFails(t *testing.T, h *lab.Host, flags []string, want ...string) {
	t.Helper()
	out, stderr, code := h.TryUp(flags...)
	for _, text := range want {
		if code == 0 || !strings.Contains(stderr, text) {
			t.Fatalf("troupe up on %s: exit code %d, want a failure with %q: %s%s", h.Name, code, text, out, stderr)
		}
	}
}

// waitPath waits until both ends agree on a path: "direct", "via NODE" or "down".
func waitPath(t *testing.T, server *lab.Host, a, b, want string) (path *messages.MeshPath) {
	t.Helper()
	client := e2e.DialSDK(t, server)
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("the path between %s and %s is %s", a, b, want), func() error {
		// With true, the status includes each node's paths.
		status, err := client.Mesh(t.Context(), true)
		agreeing := 0
		for _, n := range status.GetNodes() {
			for _, p := range n.Paths {
				kind := strings.ToLower(strings.TrimPrefix(p.Kind.String(), "KIND_"))
				if p.Relay != "" {
					kind = "via " + p.Relay
				}
				if n.Node == a && p.Peer == b {
					path = p
				}
				if kind == want && (n.Node == a && p.Peer == b || n.Node == b && p.Peer == a) {
					agreeing++
				}
			}
		}
		if agreeing < 2 {
			return errors.Join(err, fmt.Errorf("%v", status))
		}
		return nil
	})
	return path
}

// startPeers runs a pod on each of the hosts, which must be all nodes.
func (n *network) startPeers(server *lab.Host) []corev1.Pod {
	server.Troupe("image", "push", lab.Image(n.t, "troupe-test"))
	server.TroupeIn(peers, "apply", "-f", "-")
	return e2e.WaitReady(n.t, server, "peer", len(n.hosts))
}

func (n *network) inPod(p corev1.Pod) func(func() error) error {
	return n.hosts[p.Spec.NodeName].InPod(p.UID)
}

// exchange sends 1 MB from one pod to another and back, and checks that its source address is kept.
func (n *network) exchange(from, to corev1.Pod) error {
	var l net.Listener
	if err := n.inPod(to)(func() (err error) { l, err = net.Listen("tcp", to.Status.PodIP+":0"); return err }); err != nil {
		return err
	}
	defer l.Close()
	ctx, cancel := context.WithTimeout(n.t.Context(), 20*time.Second)
	defer cancel()
	go func() {
		if c, err := l.Accept(); err == nil {
			defer c.Close()
			context.AfterFunc(ctx, func() { c.Close() })
			if strings.HasPrefix(c.RemoteAddr().String(), from.Status.PodIP+":") {
				_, _ = io.Copy(c, c) // the client notices what is missing
			}
		}
	}()
	var c net.Conn
	if err := n.inPod(from)(func() (err error) { c, err = net.DialTimeout("tcp", l.Addr().String(), 3*time.Second); return err }); err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { c.Close() })
	sent := bytes.Repeat([]byte(marker), 1e6/len(marker)+1)
	go func() { _, _ = c.Write(sent) }() // the read fails too
	received := make([]byte, len(sent))
	if _, err := io.ReadFull(c, received); err != nil || !bytes.Equal(sent, received) {
		return fmt.Errorf("the data did not return unchanged: %v", err)
	}
	return nil
}

// exchangeAll waits until each pod has exchanged data with each other one.
func (n *network) exchangeAll(pods []corev1.Pod) {
	n.t.Helper()
	for i, from := range pods {
		for _, to := range pods[:i] {
			lab.Eventually(n.t, e2e.Timeout, "an exchange between "+from.Spec.NodeName+" and "+to.Spec.NodeName, func() error { return n.exchange(from, to) })
		}
	}
}

// plainTextPackets exchanges data between all pods, and returns the number of packets that show it on the switches.
func (n *network) plainTextPackets(pods []corev1.Pod, switches ...*lab.Switch) (packets int) {
	n.t.Helper()
	var captures []func() (int, int)
	for _, s := range switches {
		captures = append(captures, s.Capture(marker))
	}
	n.exchangeAll(pods)
	for _, stop := range captures {
		size, matches := stop()
		if packets += matches; size < 1e6 {
			n.t.Errorf("a capture has only %d bytes", size)
		}
	}
	return packets
}

// A node behind NAT cannot join the public server (vps) until the WireGuard mesh is on. Then the server relays
// between the two sites, no pod traffic is readable, and the mesh cannot be turned off.
func TestNodesBehindNAT(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	n.containerd = lab.StartContainerd(t)
	vps := n.host("vps", n.internet)
	n.addSites()
	home, office := n.host("home", n.home.Switch), n.host("office", n.office.Switch)
	up(t, vps)
	first, warning, _ := vps.TryTroupe("", "token", "create", "--role", "node")
	join := []string{"--join", strings.TrimSpace(first)}
	// 192.168.1.2 is home's private address. "742" matches either of the agent's ports, 7420 and 7421.
	expectUpFails(t, home, join, "cannot reach this node at 192.168.1.2, TCP port 742", n.home.Router.Addr.String(), "troupe wireguard on")
	if _, second, _ := vps.TryTroupe("", "token", "create", "--role", "node"); !strings.Contains(warning, "not encrypted") || !strings.Contains(second, "not encrypted") {
		t.Errorf("no warning about the public address:\n%s\n%s", warning, second)
	}

	vps.Troupe("wireguard", "on")
	up(t, home, join...) // the token is still valid
	up(t, office, "--join", vps.JoinToken("node"))
	waitPath(t, vps, "home", "office", "via vps")
	if packets := n.plainTextPackets(n.startPeers(vps), n.internet, n.home.Switch); packets > 0 {
		t.Errorf("%d packets show the payload", packets)
	}
	e2e.WaitOutput(t, vps, "is relayed by node vps", "why", "node", "home")
	if _, stderr, code := vps.TryTroupe("", "wireguard", "off"); code == 0 || !strings.Contains(stderr, "the cluster needs WireGuard") {
		t.Errorf("wireguard off: exit code %d: %s", code, stderr)
	}
}
