// Package wireguard manages a node's WireGuard interface: its peers, addresses and routes, and the probes
// that it carries. It uses the kernel's WireGuard, and otherwise starts wireguard-go in a process of
// its own. Either keeps working while the agent is down.
package wireguard

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// keepalive keeps a NAT's mapping while the agent sends no probes. Setting it also starts a handshake.
const keepalive = 15 * time.Second

// Config describes the interface.
type Config struct {
	PrivateKey mesh.Key
	Port       uint16
	RunDir     string                 // of the agent
	Program    func() (string, error) // returns the path of troupe-wireguard
}

// PublicKey returns the public key for a private one.
func PublicKey(private mesh.Key) mesh.Key { return mesh.Key(wgtypes.Key(private).PublicKey()) }

// Device is the open interface.
type Device struct {
	client    *wgctrl.Client
	name      string // the name by which client finds the interface
	index     int
	userspace bool // wireguard-go implements it instead of the kernel
}

// Exists reports whether the host has the interface.
func Exists() bool {
	_, err := netlink.LinkByName(pathset.MeshName)
	return err == nil
}

// Open creates the interface, or adopts it with its peers and sessions.
func Open(c Config) (*Device, error) {
	d, err := open(c)
	if errors.Is(err, errUnusable) {
		err = removeLink(c.RunDir)
		if err == nil {
			d, err = open(c)
		}
	}
	if errors.Is(err, unix.EADDRINUSE) {
		err = fmt.Errorf("%w: free UDP port %d, or choose another with --wireguard-port", err, c.Port)
	}
	if err != nil {
		return nil, fmt.Errorf("WireGuard interface %s: %w", pathset.MeshName, err)
	}
	return d, nil
}

// errUnusable means that an existing interface must be created again.
var errUnusable = errors.New("it cannot be configured")

func open(c Config) (*Device, error) {
	link, err := netlink.LinkByName(pathset.MeshName)
	if isGone(err) {
		link, err = create(c)
	}
	if err != nil {
		return nil, err
	}
	d := deviceOf(link, c.RunDir)
	if d.client, err = wgctrl.New(); err != nil { // after create, which loads the kernel module
		return nil, err
	}
	if err := d.configure(c, link); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// deviceOf returns a Device without a client.
func deviceOf(link netlink.Link, runDir string) *Device {
	d := &Device{name: pathset.MeshName, index: link.Attrs().Index, userspace: link.Type() != "wireguard"}
	if d.userspace {
		d.name = socketName(runDir)
	}
	return d
}

func create(c Config) (netlink.Link, error) {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = pathset.MeshName
	err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = startUserspace(c)
	}
	if err != nil {
		return nil, err
	}
	return netlink.LinkByName(pathset.MeshName)
}

// configure writes only what differs, because a new key or port interrupts the traffic.
func (d *Device) configure(c Config, link netlink.Link) error {
	actual, err := d.client.Device(d.name)
	if err != nil {
		return fmt.Errorf("%w: %w", errUnusable, err)
	}
	var change wgtypes.Config
	if key := wgtypes.Key(c.PrivateKey); actual.PublicKey != key.PublicKey() {
		change.PrivateKey = &key
	}
	if port := int(c.Port); actual.ListenPort != port {
		if d.userspace { // the process has given up root
			return errUnusable
		}
		change.ListenPort = &port
	}
	if err := d.client.ConfigureDevice(d.name, change); err != nil {
		return err
	}
	return netlink.LinkSetUp(link)
}

// Close leaves the interface as it is.
func (d *Device) Close() error { return d.client.Close() }

// Implementation returns "kernel" or "userspace".
func (d *Device) Implementation() string {
	if d.userspace {
		return "userspace"
	}
	return "kernel"
}

// Peers returns the interface's peers.
func (d *Device) Peers() (map[mesh.Key]meshplan.DevicePeer, error) {
	actual, err := d.client.Device(d.name)
	if err != nil {
		return nil, fmt.Errorf("read the WireGuard interface %s: %w", pathset.MeshName, err)
	}
	peers := make(map[mesh.Key]meshplan.DevicePeer, len(actual.Peers))
	for _, p := range actual.Peers {
		peer := meshplan.DevicePeer{Received: p.ReceiveBytes}
		if p.LastHandshakeTime.Unix() > 0 {
			peer.Handshake = p.LastHandshakeTime
		}
		if p.Endpoint != nil {
			at := p.Endpoint.AddrPort()
			peer.Endpoint = netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
		}
		for _, allowed := range p.AllowedIPs {
			peer.Allowed = append(peer.Allowed, prefixOf(&allowed))
		}
		peers[mesh.Key(p.PublicKey)] = peer
	}
	return peers, nil
}

// Apply changes peers, in order. Add means that the peer must exist afterwards, so it also covers updates. A change
// with both Remove and Add re-creates the peer, which starts a new handshake immediately.
func (d *Device) Apply(changes []meshplan.Change) error {
	if len(changes) == 0 {
		return nil
	}
	var config wgtypes.Config
	for _, c := range changes {
		if c.Remove {
			config.Peers = append(config.Peers, wgtypes.PeerConfig{PublicKey: wgtypes.Key(c.Key), Remove: true})
		}
		if !c.Add {
			continue
		}
		peer := wgtypes.PeerConfig{PublicKey: wgtypes.Key(c.Key), ReplaceAllowedIPs: c.Replace}
		if c.Endpoint.IsValid() {
			peer.Endpoint = net.UDPAddrFromAddrPort(c.Endpoint)
		}
		if c.Endpoint.IsValid() || len(c.Allow) > 0 {
			peer.PersistentKeepaliveInterval = new(keepalive)
		}
		for _, prefix := range c.Allow {
			peer.AllowedIPs = append(peer.AllowedIPs, *ipNet(prefix))
		}
		config.Peers = append(config.Peers, peer)
	}
	if err := d.client.ConfigureDevice(d.name, config); err != nil {
		return fmt.Errorf("configure the peers of the WireGuard interface %s: %w", pathset.MeshName, err)
	}
	return nil
}

// Remove removes the interface with its routes and rules, and ends troupe-wireguard.
func Remove(runDir string) error {
	guardErr := errors.Join(setTable(clusternet.IPv4, nil), setTable(clusternet.IPv6, nil))
	if err := errors.Join(guardErr, removeLink(runDir), removeRoutes(netlink.FAMILY_ALL, protocol)); err != nil {
		return fmt.Errorf("remove the WireGuard interface %s: %w", pathset.MeshName, err)
	}
	return nil
}

// Disconnect removes only the interface. Unlike after [Remove], pod traffic for other nodes is
// dropped instead of leaving the host in plain text.
func Disconnect(runDir string) error {
	if err := removeLink(runDir); err != nil {
		return fmt.Errorf("remove the WireGuard interface %s: %w", pathset.MeshName, err)
	}
	return nil
}

func removeLink(runDir string) error {
	link, err := netlink.LinkByName(pathset.MeshName)
	if err == nil {
		err = netlink.LinkDel(link)
	}
	if err != nil && !isGone(err) {
		return err
	}
	return RemoveSocket(runDir)
}

func isGone(err error) bool {
	_, notFound := errors.AsType[netlink.LinkNotFoundError](err)
	return notFound || errors.Is(err, unix.ENODEV)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

func prefixOf(n *net.IPNet) netip.Prefix {
	if n == nil {
		return netip.Prefix{}
	}
	addr, _ := netip.AddrFromSlice(n.IP)
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(addr.Unmap(), bits)
}
