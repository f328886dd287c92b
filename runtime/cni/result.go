package cni

import (
	"fmt"
	"net"
	"net/netip"

	"github.com/containernetworking/cni/pkg/types"
	types100 "github.com/containernetworking/cni/pkg/types/100"
)

// Result describes an interface of a sandbox.
type Result struct {
	MAC string
	IPs []netip.Addr
}

// parseResult extracts the MAC and IPs of interface ifName from a CNI result. As in containerd, an address
// without an interface index belongs to that interface.
func parseResult(raw types.Result, ifName string) (r Result, _ error) {
	result, err := types100.NewResultFromResult(raw)
	if err != nil {
		return r, fmt.Errorf("a plugin returned an invalid result: %w", err)
	}
	for _, link := range result.Interfaces {
		if mac, err := net.ParseMAC(link.Mac); err == nil && link.Name == ifName && link.Sandbox != "" {
			r.MAC = mac.String()
		}
	}
	for _, ip := range result.IPs {
		i := ip.Interface
		hasIndex := i != nil && *i >= 0
		if hasIndex && (*i >= len(result.Interfaces) || result.Interfaces[*i].Name != ifName) {
			continue
		}
		if addr, ok := netip.AddrFromSlice(ip.Address.IP); ok {
			r.IPs = append(r.IPs, addr.Unmap())
		}
	}
	return r, nil
}

// Veth describes a veth pair that exists before any plugin is called.
type Veth struct {
	HostName, HostMAC string
	Name, MAC         string
	Namespace         string       // see [Plugins.NamespacePath]
	Addrs, Gateways   []netip.Addr // one of each for each IP family
}

// result returns the pair as a plugin would report it.
func (v Veth) result() *types100.Result {
	r := &types100.Result{
		CNIVersion: types100.ImplementedSpecVersion,
		Interfaces: []*types100.Interface{{Name: v.HostName, Mac: v.HostMAC}, {Name: v.Name, Mac: v.MAC, Sandbox: v.Namespace}},
	}
	const podInterface = 1 // the index in r.Interfaces
	for i, addr := range v.Addrs {
		bits, gateway := addr.BitLen(), v.Gateways[i].AsSlice()
		r.IPs = append(r.IPs, &types100.IPConfig{
			Interface: types100.Int(podInterface), Address: net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(bits, bits)}, Gateway: gateway,
		})
		defaultRoute := net.IPNet{IP: make(net.IP, bits/8), Mask: net.CIDRMask(0, bits)}
		r.Routes = append(r.Routes, &types.Route{Dst: defaultRoute, GW: gateway})
	}
	return r
}
