package config

import (
	"fmt"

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
