package netproxy

import (
	"context"
	"fmt"
	"net/netip"
)

// Passage is what the firewalls of a machine must let through.
type Passage struct {
	Pods  netip.Prefix // the addresses of all pods of all machines
	Pods6 netip.Prefix // their IPv6 addresses; invalid unless the cluster is dual-stack
	DNS   netip.Addr   // that pods ask; may be invalid
	// Ingress are the TCP ports on which the ingress proxy listens.
	Ingress []uint16
	// Kubelet is the TCP port of the kubelet API, which pods scrape; 0 if there is none.
	Kubelet uint16
	// Mesh is the agent's TLS port while the node has a WireGuard interface; otherwise 0. Other nodes
	// then connect to it, and to the next port, from the pod network.
	Mesh uint16
}

// Barrier is a firewall that keeps pods from what they need.
type Barrier struct{ Firewall, Why, Remedy string }

func (b Barrier) String() string { return fmt.Sprintf("%s: %s: %s", b.Firewall, b.Why, b.Remedy) }

// Admission is what came of making room for pods.
type Admission struct {
	Made []string  // the firewalls in which room was made just now
	Left []Barrier // those in which it could not be
	Mute bool      // one of them changes without a word: look at it again in time
}

// Firewalls is the port to the firewalls that others have on this machine. What
// one of them drops is lost, whatever any other rule says: room for pods has to
// be made within it. Nothing else of them is touched.
type Firewalls interface {
	// Admit makes room where there is none. An error means that it could not look.
	Admit(ctx context.Context, p Passage) (Admission, error)
	// Watch calls changed when a firewall may be another, also by Admit, perhaps
	// more than once. stop ends it.
	Watch(changed func()) (stop func(), err error)
}

// Barred, from the actor firewall to the machine's, are the firewalls that keep pods
// from what they need, whenever they are others.
type Barred struct{ By []Barrier }
