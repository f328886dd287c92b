package policyset

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// The ingress proxy runs on the host, not in a pod. This file presents each node's proxy as synthetic pods, so
// that NetworkPolicies can select it by namespace and labels like any ingress controller.

// memberKind is the kind of peers that a query selects.
type memberKind uint8

const (
	podAddresses memberKind = iota
	proxyAddresses
	// proxyPorts keeps an egress rule from opening the host's other ports, which have the proxy's address.
	proxyPorts
)

// allowProxies returns the rule for the ingress proxies that q selects, unless q cannot select any.
func (p *policy) allowProxies(d Direction, q query, jump string) []Rule {
	if q.namespace != "" && q.namespace != ingressnet.Service.Namespace || !q.pods.Matches(labels.Set(ingressnet.Labels())) {
		return nil
	}
	if d == Ingress {
		q.kind = proxyAddresses
		return []Rule{{Direction: d, Peers: p.addSet(q), Jump: jump}}
	}
	q.kind = proxyPorts
	return []Rule{{Direction: d, Proto: ruleset.TCP, Named: p.addSet(q), Jump: jump}}
}

// updateNode makes each open port of a node's ingress proxy a peer. n is nil if the node is gone.
func (p *Plan) updateNode(name string, n *corev1.Node) {
	var uids []types.UID
	if n != nil {
		for _, port := range ingressapi.NodeStatusOf(n).Ports {
			addr := ingressnet.ProxyAddressOf(p.Family, n)
			uid := types.UID(fmt.Sprintf("ingress/%s/%d", name, port))
			proxy := peerOf(ingressnet.ProxyPod(port), addr)
			proxy.proxyPort = port
			uids = append(uids, uid)
			p.setPeer(uid, proxy)
		}
	}
	for _, uid := range p.proxies[name] {
		if !slices.Contains(uids, uid) {
			p.setPeer(uid, nil)
		}
	}
	p.proxies[name] = uids
	if len(uids) == 0 {
		delete(p.proxies, name)
	}
	// On the built-in network, masquerading into the tunnel would give the clients of Services the proxy's address.
	// While this node runs a proxy, the rules give them the network address of its pod CIDR instead.
	var cidr netip.Prefix
	if len(uids) > 0 && !clusternet.OfNode(n).CNI {
		cidr = p.Family.PodCIDR(n).Masked()
	}
	if name == p.Node && cidr != p.proxyCIDR {
		p.proxyCIDR = cidr
		p.rules = nil // invalidate the cache
	}
}
