//go:build integration

package sites_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

var podRange = netip.MustParsePrefix("10.244.0.0/16")

// meshHost is a host with a WireGuard interface.
type meshHost struct {
	*lab.Host
	t       *testing.T
	config  wireguard.Config
	pods    netip.Prefix
	device  *wireguard.Device
	prober  *wireguard.Prober
	replies chan meshplan.Reply
}

// Requested and Replied receive the prober's callbacks. Probes are the messages with which agents test their
// WireGuard paths.
func (e *meshHost) Requested(netip.Addr, bool) ([]netip.Addr, bool) {
	return []netip.Addr{e.Addr}, true
}

func (e *meshHost) Replied(r meshplan.Reply) {
	select {
	case e.replies <- r:
	default:
	}
}

func (e *meshHost) mustInHost(f func() error) {
	e.t.Helper()
	if err := e.In(f); err != nil {
		e.t.Fatal(err)
	}
}

func (e *meshHost) open() {
	e.mustInHost(func() (err error) {
		if e.device, err = wireguard.Open(e.config); err == nil {
			e.prober, err = wireguard.OpenProber(e.t.Context(), e)
		}
		return err
	})
}

func (e *meshHost) close() {
	e.mustInHost(func() error { return errors.Join(e.prober.Close(), e.device.Close()) })
}

// connect returns two hosts that are each other's peers.
func connect(t *testing.T) (a, b *meshHost) {
	network := lab.NewSwitch(t)
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	var hosts [2]*meshHost
	for i := range hosts {
		e := &meshHost{Host: lab.NewHost(t, lab.Options{Switch: network}), t: t, pods: netip.MustParsePrefix(fmt.Sprintf("10.244.%d.0/24", i)), replies: make(chan meshplan.Reply, 1)}
		e.config = wireguard.Config{PrivateKey: mesh.Key{1: byte(i + 1)}, Port: 51820, RunDir: e.Run, Program: func() (string, error) { return filepath.Join(root, "bin/troupe-wireguard"), nil }}
		t.Cleanup(func() { e.mustInHost(func() error { return wireguard.Remove(e.Run) }) }) // the lab fails the test if anything remains
		e.open()
		hosts[i] = e
	}
	for i, e := range hosts {
		peer := hosts[1-i]
		e.mustInHost(func() error {
			return errors.Join(
				e.device.Apply([]meshplan.Change{{Key: wireguard.PublicKey(peer.config.PrivateKey), Add: true, Endpoint: netip.AddrPortFrom(peer.Addr, 51820), Allow: []netip.Prefix{peer.pods}}}),
				e.device.SetNetwork(wireguard.Network{Cluster: podRange, Own: e.pods, Peers: []netip.Prefix{peer.pods}, MTU: 1420, Exclusive: true}))
		})
	}
	return hosts[0], hosts[1]
}

// probe repeats p until it gets a matching reply. Report requests the list that the peer's Requested returns. Large
// fills the MTU of 1420. Echo adds an ICMP ping, whose reply has no report.
func (e *meshHost) probe(p meshplan.Probe) (reply meshplan.Reply) {
	e.t.Helper()
	lab.Eventually(e.t, e2e.Timeout, "a reply to a probe", func() error {
		e.prober.Send(p, 1420)
		select {
		case reply = <-e.replies:
			if reply.Report == (p.Report && !p.Echo) && reply.Large == p.Large {
				return nil
			}
		case <-time.After(200 * time.Millisecond):
		}
		return errors.New("there is none")
	})
	return reply
}

// The interface outlives the agent, which close and open simulate: it answers pings meanwhile, and the next agent
// adopts it with its peers and handshakes.
func TestInterfaceProbesAndAdoption(t *testing.T) {
	t.Parallel()
	a, b := connect(t)
	defer a.close()
	want := "userspace"
	if a.Command(t.Context(), "sh", "-c", "ip link add trial type wireguard && ip link delete trial").Run() == nil {
		want = "kernel"
	}
	if t.Logf("implementation: %s", a.device.Implementation()); a.device.Implementation() != want {
		t.Errorf("want the implementation %s", want)
	}
	// A node answers probes at its link address, which is derived from its pod CIDR.
	link := mesh.LinkAddress(b.pods)
	if r := a.probe(meshplan.Probe{To: link, Report: true}); r.From != link || r.RoundTrip <= 0 || fmt.Sprint(r.Reaches) != fmt.Sprint([]netip.Addr{b.Addr}) {
		t.Errorf("the reply is %+v", r)
	}
	a.probe(meshplan.Probe{To: link, Large: true})
	b.close()
	a.probe(meshplan.Probe{To: link, Echo: true, Report: true}) // the kernel replies

	b.open()
	defer b.close()
	b.mustInHost(func() error {
		peers, err := b.device.Peers()
		if p := peers[wireguard.PublicKey(a.config.PrivateKey)]; err == nil && (p.Handshake.IsZero() || p.Received == 0 || p.Endpoint.Addr() != a.Addr || fmt.Sprint(p.Allowed) != "[10.244.0.0/24]") {
			return fmt.Errorf("the adopted peer is %+v", p)
		}
		return err
	})
	// Removing and adding a peer in one step must leave a working one.
	a.mustInHost(func() error {
		return a.device.Apply([]meshplan.Change{{Key: wireguard.PublicKey(b.config.PrivateKey), Remove: true, Add: true, Endpoint: netip.AddrPortFrom(b.Addr, 51820), Allow: []netip.Prefix{b.pods}}})
	})
	a.probe(meshplan.Probe{To: link, Report: true})
}

// Of three datagrams, only the last may arrive: the first has a forged source, and the second bypasses WireGuard.
// With the interface down, pod traffic must not leave unencrypted by the default route.
func TestInterfaceAcceptsOnlyAPeersAddresses(t *testing.T) {
	t.Parallel()
	a, b := connect(t)
	defer a.close()
	defer b.close()
	a.probe(meshplan.Probe{To: mesh.LinkAddress(b.pods)})
	var receiver net.PacketConn
	b.mustInHost(func() (err error) { receiver, err = net.ListenPacket("udp4", ":9000"); return err })
	defer receiver.Close()
	a.Exec("ip", "address", "add", "10.244.7.1/32", "dev", "lo")
	own, target := mesh.Address(a.pods).String(), mesh.Address(b.pods)
	for _, d := range []struct {
		text, from string
		to         netip.Addr
	}{{"from another node's address", "10.244.7.1", target}, {"outside the mesh", own, b.Addr}, {"valid", own, target}} {
		a.mustInHost(func() error {
			c, err := net.DialUDP("udp4", &net.UDPAddr{IP: net.ParseIP(d.from)}, net.UDPAddrFromAddrPort(netip.AddrPortFrom(d.to, 9000)))
			if err != nil {
				return err
			}
			defer c.Close()
			_, err = c.Write([]byte(d.text))
			return err
		})
	}
	buffer := make([]byte, 100)
	_ = receiver.SetReadDeadline(time.Now().Add(e2e.Timeout))
	if n, _, err := receiver.ReadFrom(buffer); err != nil || string(buffer[:n]) != "valid" {
		t.Errorf("the first datagram is %q: %v", buffer[:n], err)
	}
	a.Exec("ip", "address", "delete", "10.244.7.1/32", "dev", "lo")

	a.Exec("ip", "route", "add", "default", "via", b.Addr.String())
	a.Exec("ip", "link", "set", "troupe.wg", "down")
	if out, err := a.Command(t.Context(), "ip", "route", "get", target.String()).CombinedOutput(); err == nil {
		t.Errorf("without the interface, packets take the route %s", out)
	}
	a.Exec("ip", "route", "delete", "default")
}

func TestInterfacePortInUse(t *testing.T) {
	t.Parallel()
	h := lab.NewHost(t, lab.Options{})
	root, _ := lab.Root() // NewHost has found it
	err := h.In(func() error {
		taken, err := net.ListenPacket("udp4", ":51820")
		if err != nil {
			return err
		}
		defer taken.Close()
		_, err = wireguard.Open(wireguard.Config{PrivateKey: mesh.Key{1: 1}, Port: 51820, RunDir: h.Run, Program: func() (string, error) { return filepath.Join(root, "bin/troupe-wireguard"), nil }})
		return errors.Join(err, wireguard.Remove(h.Run))
	})
	if err == nil || !strings.Contains(err.Error(), "free UDP port 51820, or choose another with --wireguard-port") {
		t.Errorf("got %v, want advice about the port in use", err)
	}
}
