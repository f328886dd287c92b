package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

// hostPort is a port on the nodes' addresses, and the object that has or wants it.
type hostPort struct {
	protocol corev1.Protocol
	number   int32
	address  netip.Addr // invalid: all of the node's addresses
	node     string     // "": any node
	holder   string
}

func (p hostPort) overlaps(other hostPort) bool {
	sameAddress := !p.address.IsValid() || !other.address.IsValid() || p.address == other.address
	sameNode := p.node == "" || other.node == "" || p.node == other.node
	samePort := p.protocol == other.protocol && p.number == other.number
	return samePort && sameAddress && sameNode
}

func podPorts(pod corev1.PodSpec, node, holder string) (ports []hostPort) {
	for _, c := range pod.Containers {
		for _, p := range c.Ports {
			address, _ := netip.ParseAddr(p.HostIP)
			if address.IsUnspecified() {
				address = netip.Addr{}
			}
			if p.HostPort != 0 {
				ports = append(ports, hostPort{cmp.Or(p.Protocol, corev1.ProtocolTCP), p.HostPort, address, node, holder})
			}
		}
	}
	return ports
}

// balancerPorts returns nothing in a cluster with an address pool, where each Service has its own address.
func (u *up) balancerPorts(s *corev1.Service, holder string) (ports []hostPort) {
	if !api.WantsBuiltInBalancer(s) || floating.HasPool(u.nodes) {
		return nil
	}
	for _, p := range s.Spec.Ports {
		ports = append(ports, hostPort{protocol: cmp.Or(p.Protocol, corev1.ProtocolTCP), number: p.Port, holder: holder})
	}
	return ports
}

// portsOf returns the ports that a project's objects publish.
func (u *up) portsOf(objects []*object) (ports []hostPort) {
	for _, o := range ofKind(objects, kindService) {
		ports = append(ports, u.balancerPorts(decode[corev1.Service](o), serviceOf(o))...)
	}
	for _, o := range ofKind(objects, kindDeployment, kindJob) {
		ports = append(ports, podPorts(templateOf(o).Spec, pinnedNode(o), serviceOf(o))...)
	}
	return ports
}

// listenerDelay is how long a Node can still list a port that a program, such as Docker, has released.
const listenerDelay = 12 * time.Second

// checkPorts fails if a port that the project does not publish yet is occupied. A tenant cannot see the nodes and
// other namespaces, and learns of a conflict from [up.reportAddresses].
func (u *up) checkPorts(ctx context.Context) error {
	published := u.portsOf(u.owned)
	wanted := filter(u.portsOf(u.plan.Objects()), func(p hostPort) bool { return !slices.ContainsFunc(published, p.overlaps) })
	if len(wanted) == 0 || len(u.nodes) == 0 {
		return nil
	}
	deadline := time.Now().Add(listenerDelay)
	announce := sync.OnceFunc(func() { u.report("waiting for occupied ports") })
	defer output.Await(u.ErrOut, "the project's ports to be free")()
	return poll(ctx, 0, func(ctx context.Context) (bool, error) {
		usage, err := u.readPortUsage(ctx)
		if err != nil {
			return true, ignoreForbidden(err)
		}
		var occupied []hostPort // a service can want a port both for its Service and for its pod
		for _, p := range wanted {
			if holder := usage.holder(p, u.nodes); holder != "" && !slices.ContainsFunc(occupied, p.overlaps) {
				occupied = append(occupied, p)
				announce()
				remedy := "free it, publish another port, or replace it with x-troupe.host"
				if p.address.IsLoopback() && u.node != "" && floating.HasPool(u.nodes) {
					remedy += "; with --copy-binds, a port without an address is published only at an address of the pool"
				}
				err = errors.Join(err, fmt.Errorf("service %q: port %d/%s is used by %s: %s", p.holder, p.number, p.protocol, holder, remedy))
			}
		}
		return err == nil || time.Now().After(deadline), err
	})
}

// portUsage holds the ports that are taken from the point of view of one namespace's project.
type portUsage struct {
	namespace string
	taken     []hostPort
	ingress   ingressnet.Claim
}

func (u *up) readPortUsage(ctx context.Context) (portUsage, error) {
	usage := portUsage{namespace: u.namespace}
	if err := u.readNodes(ctx); err != nil {
		return usage, err
	}
	for s, err := range sdk.For[*corev1.Service](u.client).Namespace(metav1.NamespaceAll).All(ctx, metav1.ListOptions{}) {
		switch {
		case err != nil:
			return usage, err
		case s.Namespace == ingressnet.Service.Namespace && s.Name == ingressnet.Service.Name:
			usage.ingress = ingressnet.ClaimOf(s)
		case !u.hasProjectLabels(s) && len(s.Status.LoadBalancer.Ingress) > 0:
			usage.taken = append(usage.taken, u.balancerPorts(s, "Service "+s.Namespace+"/"+s.Name)...)
		}
	}
	for p, err := range sdk.For[*corev1.Pod](u.client).Namespace(metav1.NamespaceAll).All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return usage, err
		}
		if !u.hasProjectLabels(p) && p.Spec.NodeName != "" && !api.Ended(p.Status.Phase) {
			usage.taken = append(usage.taken, podPorts(p.Spec, p.Spec.NodeName, "pod "+p.Namespace+"/"+p.Name)...)
		}
	}
	return usage, nil
}

// holder names a user of the port, or returns "" if the port is free on a node that can publish it.
func (usage portUsage) holder(wanted hostPort, nodes []*corev1.Node) (holder string) {
	for _, n := range nodes {
		if witness.Is(n) || wanted.node != "" && wanted.node != n.Name {
			continue
		}
		p := wanted
		p.node = n.Name
		switch i := slices.IndexFunc(usage.taken, p.overlaps); {
		case i >= 0:
			holder = usage.taken[i].holder
		case p.protocol == corev1.ProtocolTCP && usage.ingress.Keeps(ingressnet.NodeOf(n), uint16(p.number), usage.namespace):
			holder = "the built-in ingress"
		case api.ReservedOf(n).Conflict(p.address, p.protocol, p.number, nil) != api.NoConflict:
			holder = "a program on node " + n.Name
			if p.protocol == corev1.ProtocolTCP && slices.Contains(ingressnet.NodeOf(n).Serving, uint16(p.number)) {
				holder = "the built-in ingress"
			}
		default:
			return ""
		}
	}
	return holder
}
