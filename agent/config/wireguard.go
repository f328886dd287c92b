package config

import (
	"fmt"
	"net/netip"

	"github.com/troupe-sh/troupe/api/mesh"
)

// maxEndpoints is one less than the addresses that a node can announce to its peers, because --advertise
// takes one.
const maxEndpoints = mesh.MaxAddresses - 1

// WireGuard configures the encrypted mesh between nodes; see docs/operate/wireguard.md.
type WireGuard struct {
	Enabled   bool   `json:"enabled,omitempty" flag:"wireguard" default:"false" doc:"Connect all nodes of the cluster with WireGuard. Set it once, on a server; afterwards only \"troupe wireguard\" turns the mesh off and on"`
	Port      int    `json:"port,omitempty" flag:"wireguard-port" min:"1" max:"65535" default:"51820" doc:"UDP port of WireGuard on this node"`
	Endpoints string `json:"endpoints,omitempty" flag:"wireguard-endpoint" format:"endpoints" list:"true" doc:"Further addresses at which other nodes reach this node's WireGuard port, such as a router's forwarded port: comma-separated IP addresses or DNS names, each with an optional port"`
	MTU       int    `json:"mtu,omitempty" flag:"wireguard-mtu" min:"1000" max:"65000" default:"65000" doc:"Upper limit for the MTU inside WireGuard, which is otherwise 80 bytes less than that of the host's interface; all nodes use the smallest value"`

	ExternalClients string `json:"externalClients,omitempty" flag:"wireguard-external-clients" format:"clients" list:"true" doc:"Hosts outside the cluster that can reach cluster IPs and this node's pods while the mesh is on: comma-separated addresses and CIDR ranges, or none (default none; all if an earlier release turned the mesh on)"`
}

// maxExternalClients bounds the rules that every packet from the host's network passes.
const maxExternalClients = 32

// ExternalClientRanges returns the ranges in ExternalClients, which must have been validated.
func (w WireGuard) ExternalClientRanges() []netip.Prefix {
	ranges, _ := parseExternalClients(w.ExternalClients)
	return ranges
}

func parseExternalClients(list string) (ranges []netip.Prefix, _ error) {
	if list == "none" {
		return nil, nil
	}
	for _, text := range List(list) {
		prefix, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); addrErr == nil {
			prefix, err = addr.Prefix(addr.BitLen())
		}
		if err != nil || prefix.Addr().Is4In6() {
			return nil, fmt.Errorf("%q is not an IP address or a CIDR range such as 10.0.0.0/24", text)
		}
		ranges = append(ranges, prefix.Masked())
	}
	if len(ranges) > maxExternalClients {
		return nil, fmt.Errorf("at most %d entries are allowed: combine addresses into CIDR ranges", maxExternalClients)
	}
	return ranges, nil
}

func checkEndpoints(text string) error {
	endpoints := List(text)
	if len(endpoints) > maxEndpoints {
		return fmt.Errorf("at most %d endpoints are allowed", maxEndpoints)
	}
	for _, endpoint := range endpoints {
		if _, err := mesh.ParseEndpoint(endpoint, 1); err != nil { // the default port does not matter for validation
			return err
		}
	}
	return nil
}
