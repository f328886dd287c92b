package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	tunnelBytes  = 256 << 20
	tunnelRuns   = 7
	tunnelRatio  = 0.9
	failoverRuns = 3
	resumeLimit  = 10 * time.Second
)

// socketEnd is a network namespace and an address in it.
type socketEnd struct {
	in   func(func() error) error
	addr string
}

// wireGuard compares the throughput between pods with that of a tunnel between two bare hosts, and
// measures how long a relayed path is interrupted.
func wireGuard(b *bench) {
	internet, containerd := lab.NewInternet(b), lab.StartContainerd(b)
	home, office := internet.NewSite(), internet.NewSite()
	start := func(name string, on *lab.Switch, flags ...string) *lab.Host {
		return lab.Start(b, lab.Options{Name: name, Switch: on, Containerd: containerd, Flags: flags, Settings: lab.SlowFailureDetection})
	}
	vps := start("vps", internet, "--wireguard")
	join := func(name string, on *lab.Switch) *lab.Host {
		return start(name, on, "--join", strings.TrimSpace(vps.Troupe("token", "create", "--role", "node")))
	}
	relay := join("relay", internet)
	vps.Troupe("image", "push", lab.Image(b, "troupe-test"))
	from, to := b.podOn(vps, vps), b.podOn(vps, relay)
	handFrom, handTo := b.handMadeTunnel(internet)
	var ours, beside []time.Duration
	for range tunnelRuns {
		ours, beside = append(ours, b.transfer(from, to)), append(beside, b.transfer(handFrom, handTo))
	}
	rate := func(all []time.Duration) float64 { return tunnelBytes * 8 / 1e6 / percentile(all, 50).Seconds() }
	ratio := rate(ours) / rate(beside)
	b.add(figure{
		what: "TCP between pods over WireGuard", ours: fmt.Sprintf("%.0f Mbit/s", rate(ours)), baseline: fmt.Sprintf("tunnel between hosts %.0f Mbit/s", rate(beside)),
		ratio: fmt.Sprintf("%.2f", ratio), limit: fmt.Sprintf("≥ %.2f ×", tunnelRatio), missed: ratio < tunnelRatio,
	})

	vps.Troupe("label", "node", "relay", "node-role.kubernetes.io/relay=")
	from, to = b.podOn(vps, join("home", home.Switch)), b.podOn(vps, join("office", office.Switch))
	for _, fault := range []struct {
		what  string
		cause func()
	}{{"a relay dies", func() { internet.Cut(relay) }}, {"a NAT changes its address", office.Reconnect}} {
		var gaps []time.Duration
		for range failoverRuns {
			internet.Heal()
			lab.Eventually(b, waitTimeout, "the relay is in use", func() error {
				if status := vps.Troupe("wireguard", "status"); !strings.Contains(status, "via relay") || strings.Contains(status, "via vps") || strings.Contains(status, "down") {
					return fmt.Errorf("%s", status)
				}
				return nil
			})
			b.awaitDatagram(from, to)
			fault.cause()
			began := time.Now()
			b.awaitDatagram(from, to)
			gaps = append(gaps, time.Since(began))
		}
		longest := percentile(gaps, 100)
		b.add(figure{what: "longest interruption after " + fault.what, ours: round(longest), limit: "≤ " + resumeLimit.String(), missed: longest > resumeLimit})
	}
}

func (b *bench) podOn(server, node *lab.Host) socketEnd {
	pods := server.Client().CoreV1().Pods(metav1.NamespaceDefault)
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: node.Name}, Spec: serving()}
	p.Spec.NodeName, p.Spec.Containers[0].ReadinessProbe = node.Name, nil
	_, err := pods.Create(context.Background(), p, metav1.CreateOptions{})
	must.Succeed(b, err)
	server.Troupe("wait", "--for=condition=Ready", "--timeout=2m", "pod", p.Name)
	p, err = pods.Get(context.Background(), p.Name, metav1.GetOptions{})
	must.Succeed(b, err)
	return socketEnd{node.InPod(p.UID), p.Status.PodIP}
}

// handMadeTunnel connects two hosts without an agent. Like the agent, it prefers the kernel's WireGuard.
func (b *bench) handMadeTunnel(on *lab.Switch) (from, to socketEnd) {
	root, err := lab.Root()
	must.Succeed(b, err)
	hosts := [2]*lab.Host{lab.NewHost(b, lab.Options{Switch: on}), lab.NewHost(b, lab.Options{Switch: on})}
	keys, port := [2]wgtypes.Key{{1: 1}, {1: 2}}, 51820
	var ends [2]socketEnd
	for i, h := range hosts {
		name := "wg" + h.ID[len(h.ID)-8:]
		h.Exec("sh", "-c", `ip link add "$0" type wireguard || "$1" "$0" >/dev/null 2>&1`, name, filepath.Join(root, "bin/wireguard-go"))
		b.Cleanup(func() { h.Exec("ip", "link", "delete", name) }) // which also ends wireguard-go
		ends[i] = socketEnd{h.In, fmt.Sprint("10.9.0.", i+1)}
		h.Exec("ip", "address", "add", ends[i].addr+"/24", "dev", name)
		h.Exec("ip", "link", "set", name, "mtu", "1420", "up")
		must.Succeed(b, h.In(func() error {
			client, err := wgctrl.New()
			if err != nil {
				return err
			}
			defer client.Close()
			return client.ConfigureDevice(name, wgtypes.Config{PrivateKey: &keys[i], ListenPort: &port, Peers: []wgtypes.PeerConfig{{
				PublicKey: keys[1-i].PublicKey(), Endpoint: net.UDPAddrFromAddrPort(netip.AddrPortFrom(hosts[1-i].Addr, uint16(port))),
				AllowedIPs: []net.IPNet{{IP: net.IP{10, 9, 0, 0}, Mask: net.CIDRMask(24, 32)}},
			}}})
		}))
	}
	return ends[0], ends[1]
}

// transfer returns how long one TCP connection takes for tunnelBytes.
func (b *bench) transfer(from, to socketEnd) time.Duration {
	var l net.Listener
	var sender net.Conn
	must.Succeed(b, to.in(func() (err error) { l, err = net.Listen("tcp", to.addr+":0"); return err }))
	defer l.Close()
	must.Succeed(b, from.in(func() (err error) { sender, err = net.DialTimeout("tcp", l.Addr().String(), waitTimeout); return err }))
	defer sender.Close()
	receiver, err := l.Accept()
	must.Succeed(b, err)
	defer receiver.Close()
	must.Succeed(b, receiver.SetDeadline(time.Now().Add(waitTimeout)))
	began, block := time.Now(), make([]byte, 1<<20)
	go func() {
		for range tunnelBytes / len(block) {
			if _, err := sender.Write(block); err != nil {
				return // the receiver fails too
			}
		}
	}()
	for buffer, left := make([]byte, len(block)), tunnelBytes; left > 0; left -= len(buffer) {
		_, err := io.ReadFull(receiver, buffer)
		must.Succeed(b, err)
	}
	return time.Since(began)
}

// awaitDatagram returns once a datagram has arrived in each direction.
func (b *bench) awaitDatagram(from, to socketEnd) {
	var sockets [2]net.PacketConn
	for i, end := range []socketEnd{from, to} {
		must.Succeed(b, end.in(func() (err error) { sockets[i], err = net.ListenPacket("udp", end.addr+":0"); return err }))
		defer sockets[i].Close()
	}
	for i, deadline := 0, time.Now().Add(waitTimeout); i < len(sockets); {
		_, _ = sockets[i].WriteTo([]byte{0}, sockets[1-i].LocalAddr()) // fails while there is no route
		must.Succeed(b, sockets[1-i].SetReadDeadline(time.Now().Add(20*time.Millisecond)))
		if _, _, err := sockets[1-i].ReadFrom(make([]byte, 1)); err == nil {
			i++
		} else if time.Now().After(deadline) {
			must.Succeed(b, err)
		}
	}
}
