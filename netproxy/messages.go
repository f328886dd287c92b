package netproxy

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Messages between the proxy actor, which writes the node's Service rules as kube-proxy does, and its
// per-Service actors, each of which computes the rules of one Service.
type (
	// Hello is sent by a Service's actor when it starts or restarts. The reply is Work, once there is any.
	Hello struct{}

	// Work holds the current Service and its EndpointSlices. The reply is Computed with the same Number.
	Work struct {
		Number  uint64 // matches the reply to this request
		Service *corev1.Service
		Slices  []*discoveryv1.EndpointSlice
		Zone    string // this node's topology zone
		// Reserved are the endpoints that the Service must not take over, by node. The map is never modified.
		Reserved map[string]api.Reserved
		// IngressClaim (the ports that the ingress proxy requests) and IngressNodes (by node name) decide which
		// ports go to the ingress instead of the Service. They are never modified.
		IngressClaim ingressnet.Claim
		IngressNodes map[string]ingressnet.Node
		// Sites tells which external addresses are private to other sites.
		Sites mesh.Sites
	}

	// Computed is the reply to Work.
	Computed struct {
		Number uint64
		Rules  ruleset.Service // for the IPv4 table
		Rules6 ruleset.Service // for the IPv6 table
	}
)

// Messages for querying the proxy actor's connection counters.
type (
	// AskConnections requests the connection rates of Services, given as namespace/name. The reply is
	// Connections.
	AskConnections struct{ Services []string }

	// Connections holds the rate of each requested Service that has been observed for long enough.
	Connections struct {
		Of  map[string]Rate
		Err error
	}

	// Rate is the number of connections opened during a period.
	Rate struct {
		Opened uint64
		Over   time.Duration
	}
)
