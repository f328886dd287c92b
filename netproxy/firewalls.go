package netproxy

import (
	"context"
	"fmt"
	"net/netip"
)

// Passage describes the traffic that the host's firewalls must allow.
type Passage struct {
	Pods  netip.Prefix // the cluster's IPv4 pod range
	Pods6 netip.Prefix // its IPv6 pod range; invalid unless the cluster is dual-stack
	DNS   netip.Addr   // the cluster DNS address; may be invalid
	// Ingress are the TCP ports on which the ingress proxy listens.
	Ingress []uint16
	// Kubelet is the TCP port of the kubelet API, which pods scrape; 0 if there is none.
	Kubelet uint16
	// Mesh is the agent's TLS port while the node has a WireGuard interface; otherwise 0. Other nodes
	// then connect to it, and to the next port, from the pod network.
	Mesh uint16
	// Nodes are the other nodes' host addresses. On a routed pod network, the clients of their node
	// ports are masqueraded to these addresses.
	Nodes []netip.Addr
}

// Barrier is a firewall that blocks required traffic, with the reason and a remedy.
type Barrier struct{ Firewall, Why, Remedy string }

func (b Barrier) String() string { return fmt.Sprintf("%s: %s: %s", b.Firewall, b.Why, b.Remedy) }

// Admission is the result of adding the allow rules.
type Admission struct {
	Made []string  // the firewalls to which this call added rules
	Left []Barrier // the firewalls that could not be changed
	Mute bool      // a firewall sends no change notifications, so the caller must poll
}

// Firewalls manages Troupe's allow rules in the host's firewalls. A drop in any table is final, whatever
// other tables accept, so each firewall needs its own allow rules. Its other rules are never changed.
type Firewalls interface {
	// Admit adds the missing allow rules. An error means that the firewalls could not be inspected.
	Admit(ctx context.Context, p Passage) (Admission, error)
	// Watch calls changed at least once when a firewall may have changed, including through Admit, until stop
	// is called.
	Watch(changed func()) (stop func(), err error)
}

// Barred lists the firewalls that block pod traffic. The firewall actor sends it to the machine actor
// whenever the list changes.
type Barred struct{ By []Barrier }
