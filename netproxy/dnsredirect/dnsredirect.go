// Package dnsredirect forwards a pod's queries to 127.0.0.11, where Docker has its resolver, to the cluster DNS.
// Its route and rules are in the pod's network namespace. They need no process, and leave port 53 to the pod.
package dnsredirect

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"
	"github.com/google/nftables/expr"
	socket "github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	tableName = "troupe-dns"
	timeout   = 30 * time.Second
)

var dockerResolver = netip.MustParseAddrPort("127.0.0.11:53")

// Install sets up the forwarding in the network namespace at path. It can be repeated.
func Install(path string, pod, clusterDNS netip.Addr) error {
	namespace, err := os.Open(path)
	if err != nil {
		return err
	}
	defer namespace.Close()
	if err := setSource(namespace, pod); err != nil {
		return fmt.Errorf("add a route to %s: %w", dockerResolver.Addr(), err)
	}
	if err := setDestination(namespace, clusterDNS); err != nil {
		return fmt.Errorf("forward %s to the cluster DNS: %w", dockerResolver, err)
	}
	return nil
}

// setSource makes queries start from the pod's address. A loopback source could leave the pod only with
// route_localnet, which would expose the pod's loopback listeners.
func setSource(namespace *os.File, pod netip.Addr) error {
	handle, err := netlink.NewHandleAt(netns.NsHandle(namespace.Fd()), unix.NETLINK_ROUTE)
	if err != nil {
		return err
	}
	defer handle.Close()
	if err := handle.SetSocketTimeout(timeout); err != nil {
		return err
	}
	const loopbackIndex = 1 // in every network namespace
	return handle.RouteReplace(&netlink.Route{
		Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL, Scope: netlink.SCOPE_HOST, LinkIndex: loopbackIndex,
		Dst: &net.IPNet{IP: dockerResolver.Addr().AsSlice(), Mask: net.CIDRMask(32, 32)},
		Src: pod.AsSlice(),
	})
}

func setDestination(namespace *os.File, clusterDNS netip.Addr) error {
	withDeadline := func(c *socket.Conn) error { return c.SetDeadline(time.Now().Add(timeout)) }
	conn, err := nftables.New(nftables.WithNetNSFd(int(namespace.Fd())), nftables.WithSockOptions(withDeadline))
	if err != nil {
		return err
	}
	table := conn.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: tableName})
	chain := conn.AddChain(&nftables.Chain{
		Table: table, Name: "output", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityNATDest,
	})
	conn.FlushChain(chain)
	for _, protocol := range []byte{unix.IPPROTO_UDP, unix.IPPROTO_TCP} {
		conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: redirect(protocol, clusterDNS)})
	}
	return conn.Flush()
}

// redirect returns the rule "ip daddr 127.0.0.11 PROTOCOL dport 53 dnat to SERVER".
func redirect(protocol byte, server netip.Addr) []expr.Any {
	const register, addressOffset, portOffset = unix.NFT_REG_1, 16, 2
	return []expr.Any{
		&expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: addressOffset, Len: net.IPv4len},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: dockerResolver.Addr().AsSlice()},
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: register},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: []byte{protocol}},
		&expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: portOffset, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: binaryutil.BigEndian.PutUint16(dockerResolver.Port())},
		&expr.Immediate{Register: register, Data: server.AsSlice()},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: register},
	}
}
