package netproxy

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Between the actor proxy and the one of each service.
type (
	// Hello is what a service's actor asks when it starts, also after a restart.
	// The reply is Work, as soon as there is some.
	Hello struct{}

	// Work is a service and its slices, as they now stand. The reply is Computed
	// with the same number.
	Work struct {
		Number  uint64
		Service *corev1.Service
		Slices  []*discoveryv1.EndpointSlice
		Zone    string // of this machine
		// Reserved are the endpoints that the Service must not take over, by node. The map is never modified.
		Reserved map[string]api.Reserved
		// IngressClaim and IngressNodes decide which ports the ingress keeps. They are never modified.
		IngressClaim ingressnet.Claim
		IngressNodes map[string]ingressnet.Node
	}

	// Computed answers Work.
	Computed struct {
		Number uint64
		Rules  ruleset.Service // for the IPv4 table
		Rules6 ruleset.Service // for the IPv6 table
	}
)

// Between who shows services and the actor proxy.
type (
	// AskConnections asks how many connections are opened to services, each
	// namespace/name. The reply is Connections.
	AskConnections struct{ Services []string }

	// Connections answers: of each service that is known for long enough.
	Connections struct {
		Of  map[string]Rate
		Err error
	}

	// Rate is how many connections have been opened, and in which time.
	Rate struct {
		Opened uint64
		Over   time.Duration
	}
)
