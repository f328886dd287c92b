// Package builtin declares Troupe's optional features. Each has one file, with a function that
// declares it in terms of interfaces, and a method of [Host] that supplies the real implementations.
package builtin

import (
	"context"
	"net/http"
	"net/netip"
	"time"

	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/nodemesh"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/nodecheck"
	"github.com/troupe-sh/troupe/apiserver/clusterimages"
	"github.com/troupe-sh/troupe/apiserver/imageresolver"
	"github.com/troupe-sh/troupe/internal/hang"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/runtime/layers"
)

// All is the list of features of an agent on a real host.
func All(h Host) agent.Features {
	proxy := h.ingressProxy()
	return agent.Features{
		h.ingress(proxy),
		h.https(),
		h.floatingAddresses(),
		h.scaleToZero(proxy),
		h.clusterImages(),
		h.notifications(),
		h.wireGuard(),
		h.clusterNetwork(),
		h.upgrades(),
		h.nodeChecks(),
		KeptFiles(),
		NetworkPolicies(),
		NetworkAttachments(),
		CNIPlugins(),
		Migration(h.Settings.Services),
		restoredObjects(h.Settings.Services),
	}
}

// Host is what features can use of the agent and its host.
type Host struct {
	Agent         *agent.Agent
	Settings      *settings.Settings
	Cluster       string // the cluster's name; empty on a single node
	Peers         Peers
	Mesh          *nodemesh.Mesh         // nil on a single node
	HostPorts     *nft.HostPorts         // the nftables rules of the pods' host ports
	Images        *clusterimages.Service // distributes pushed and loaded images
	ImageResolver *imageresolver.Service // provides images before their pods exist
	OpenLayer     layers.Open            // reads a local image layer, for other nodes
	Exit          lifecycle.Exit         // stops the agent
	Monitor       *hang.Monitor          // checks the liveness of helper processes; optional

	// Systemd is true if the agent is a systemd service.
	Systemd bool
	// LeaseLeft returns the time until the node's lease expires.
	LeaseLeft func() time.Duration
	// SaveNetwork stores the network options with which the next agent starts.
	SaveNetwork func(clusternet.Options) error
	// LastContact returns, on the leader, how long ago each server responded, by Raft ID.
	LastContact func() map[string]time.Duration
	// ServeAPI serves the API at a further address until ctx ends.
	ServeAPI func(ctx context.Context, at netip.AddrPort) error
	// TestContainer starts and removes Troupe's test container.
	TestContainer func(context.Context) nodecheck.Result
}

// Peers connects to other nodes and authenticates them.
type Peers interface {
	Transport(node string) (*http.Transport, error)
	Sender(*http.Request) (node string)
}
