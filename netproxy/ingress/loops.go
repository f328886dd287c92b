package ingress

import (
	"crypto/sha256"
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// loopID returns the name that the proxies put into the CDN-Loop header to detect forwarding loops. It
// differs between clusters, so that one cluster's ingress can be a backend of another's.
func (p *Plan) loopID() string {
	var uid string
	if system := p.lookup(api.Key{Resource: namespaces, Name: metav1.NamespaceSystem}); system != nil {
		uid = string(system.GetUID())
	}
	sum := sha256.Sum256([]byte(uid))
	return fmt.Sprintf("troupe-%x", sum[:8])
}

// isPodAddress reports whether addr is in a node's pod CIDR, and is neither one of the first two
// addresses, which the node itself uses, nor one that a CNI plugin has given a host. It trusts nothing
// else that an EndpointSlice states. Any other address may lead back to a proxy, so requests to it carry the loop
// ID.
func (p *Plan) isPodAddress(addr netip.Addr, node string) bool {
	n, ok := p.lookup(api.Key{Resource: nodes, Name: node}).(*corev1.Node)
	if !ok {
		return false
	}
	cidr := clusternet.FamilyOf(addr).PodCIDR(n)
	secondAddress := cidr.Masked().Addr().Next()
	afterNodeAddresses := secondAddress.Less(addr)
	assignedToHost := p.hostAddresses.counts[addr] != 0
	return cidr.Contains(addr) && afterNodeAddresses && !assignedToHost
}
