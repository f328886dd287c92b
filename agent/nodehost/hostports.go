package nodehost

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/host"
)

// clusterPorts are the ports of this host that the cluster uses, and that no host port can divert.
type clusterPorts struct {
	api, kubelet uint16                  // TCP; kubelet is 0 if that API is off
	loopbackAPI  uint16                  // TCP; 0 if that port is off
	consul       func() uint16           // TCP; 0 unless Consul runs on this host
	agents       []corev1.ServicePort    // see [api.AgentPorts]
	mesh         func() []netip.AddrPort // see [host.Reservations]
}

// reserveHostPorts keeps new pods with one of the cluster's ports from starting, and takes such ports from running pods.
func (n *Node) reserveHostPorts(d *actors.NodeDeps, r *host.Reservations) {
	ports := clusterPorts{
		api: r.APIPort, kubelet: uint16(n.Settings.KubeletPort), loopbackAPI: uint16(n.Settings.LoopbackAPIPort), consul: r.LocalConsulPort,
		agents: api.AgentPorts(d.Annotations[api.AddressAnnotation]), mesh: r.Mesh,
	}
	d.Hooks.CheckPorts = append(d.Hooks.CheckPorts, ports.checkPod)
	n.Runtime.HostPorts.Reserve(func(p container.HostPort) bool { return ports.check(p) != nil })
	n.Agent.SetObserver("host ports", func(context.Context) ([]*messages.Observation, error) {
		withheld := n.Runtime.HostPorts.Withheld()
		if len(withheld) == 0 {
			return nil, nil
		}
		return ports.explainWithheld(reconcile.NonTerminalPods(n.Replica.Hub().Snapshot(), api.OnNode(n.Settings.Name)), withheld), nil
	})
}

// explainWithheld returns a warning for each of pods that has lost a host port. withheld has those ports by pod UID.
func (c clusterPorts) explainWithheld(pods []*corev1.Pod, withheld map[string]container.HostPort) (found []*messages.Observation) {
	for _, p := range pods {
		if err := c.check(withheld[string(p.UID)]); err != nil {
			r := why.Warn(why.Stuck(catalog.PortTaken, "has stopped forwarding a port to it, because %v", err))
			found = append(found, why.Observation(api.KeyOf(p), p.UID, why.Of("its node", r)))
		}
	}
	return found
}

func (c clusterPorts) checkPod(p *corev1.Pod) error {
	if p.Spec.HostNetwork { // it gets no rule, and cannot bind a port that is in use
		return nil
	}
	for _, spec := range slices.Concat(p.Spec.InitContainers, p.Spec.Containers) {
		for _, port := range spec.Ports {
			hostIP, _ := netip.ParseAddr(port.HostIP) // an empty one means all addresses
			if err := c.check(container.HostPort{Protocol: string(port.Protocol), HostIP: hostIP, HostPort: uint16(port.HostPort)}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c clusterPorts) check(p container.HostPort) error {
	protocol := cmp.Or(corev1.Protocol(p.Protocol), corev1.ProtocolTCP)
	if use := c.use(protocol, p.HostIP.Unmap(), p.HostPort); use != "" {
		return fmt.Errorf("host port %d/%s %s: choose another host port", p.HostPort, protocol, use)
	}
	return nil
}

// use describes what the cluster uses a port for, or returns "" if the port is free at addr.
func (c clusterPorts) use(protocol corev1.Protocol, addr netip.Addr, port uint16) string {
	otherLoopback := addr.IsLoopback() && addr != settings.Loopback
	if port == 0 || otherLoopback {
		return ""
	}
	ofAgents := slices.Contains(c.agents, corev1.ServicePort{Protocol: protocol, Port: int32(port)})
	ofMesh := protocol == corev1.ProtocolUDP && slices.Contains(c.mesh(), netip.AddrPortFrom(netip.IPv6Unspecified(), port))
	coversLoopback := !addr.IsValid() || addr.IsUnspecified() || addr.IsLoopback()
	switch {
	case (ofAgents || ofMesh) && !addr.IsLoopback():
		return "carries the traffic between the cluster's nodes"
	case protocol != corev1.ProtocolTCP:
	case port == c.api:
		return "serves the cluster's API"
	case port == c.loopbackAPI && coversLoopback:
		return "serves the cluster's API at 127.0.0.1"
	case port == c.kubelet:
		return "serves the kubelet API"
	case port == c.consul():
		return "serves the cluster's Consul"
	}
	return ""
}
