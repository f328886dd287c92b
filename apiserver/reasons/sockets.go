package reasons

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/pod"
)

const maxPortsNamed = 8

// socketLister is an [Agent] that can list the sockets of its containers.
type socketLister interface {
	ListSockets(context.Context, *messages.ListSockets, ...grpc.CallOption) (*messages.SocketList, error)
}

// ListSockets implements [messages.WhyServer].
func (s *Server) ListSockets(ctx context.Context, m *messages.ListSockets) (*messages.SocketList, error) {
	return s.deps.listSockets(ctx, m)
}

func (d Deps) listSockets(ctx context.Context, m *messages.ListSockets) (*messages.SocketList, error) {
	if d.Listeners == nil {
		return nil, status.Error(codes.Unimplemented, "this agent cannot list sockets")
	}
	tcp, udp, err := d.Listeners(ctx, m.Container)
	if err != nil {
		return nil, status.Error(codes.NotFound, err.Error())
	}
	format := func(sockets []netip.AddrPort) (all []string) {
		for _, s := range sockets {
			all = append(all, s.String())
		}
		return all
	}
	return &messages.SocketList{Tcp: format(tcp), Udp: format(udp)}, nil
}

// socketsAreConclusive reports whether the socket table of a pod decides which connections it accepts.
// That is not so if the pod can redirect packets, or if its runtime may have a network stack of its own.
func socketsAreConclusive(p *corev1.Pod, protocol corev1.Protocol) bool {
	return protocol != corev1.ProtocolSCTP && p.Spec.RuntimeClassName == nil &&
		!slices.ContainsFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), func(c corev1.Container) bool {
			s := c.SecurityContext
			if s == nil {
				return false
			}
			privileged := s.Privileged != nil && *s.Privileged
			netAdmin := s.Capabilities != nil && (slices.Contains(s.Capabilities.Add, "NET_ADMIN") || slices.Contains(s.Capabilities.Add, "ALL"))
			return privileged || netAdmin
		})
}

// sockets queries a pod's node for the pod's listening sockets.
func (a *agents) sockets(ctx context.Context, p *corev1.Pod) (*messages.SocketList, error) {
	i := slices.IndexFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.State.Running != nil })
	if i < 0 {
		return nil, errors.New("no container is running")
	}
	running := p.Status.ContainerStatuses[i]
	id := pod.RuntimeID(p.UID, running.Name, running.ContainerID)
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	if p.Spec.NodeName == a.deps.Node {
		return a.deps.listSockets(ctx, &messages.ListSockets{Container: id})
	}
	agent, err := a.connect(p.Spec.NodeName)
	if err != nil {
		return nil, err
	}
	lister, ok := agent.(socketLister)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	return lister.ListSockets(ctx, &messages.ListSockets{Container: id})
}

// notListening explains why a pod with these sockets refuses connections to a port, or returns "".
func notListening(p *corev1.Pod, list *messages.SocketList, to target) string {
	same, other, otherProtocol := list.Tcp, list.Udp, corev1.ProtocolUDP
	if to.protocol == corev1.ProtocolUDP {
		same, other, otherProtocol = list.Udp, list.Tcp, corev1.ProtocolTCP
	}
	family := to.family()
	var bound netip.AddrPort // a socket with the right port, but an address that clients do not reach
	var ports []uint16       // the other ports that clients can reach
	for _, s := range parseSockets(same) {
		// A socket at :: accepts IPv4 too, unless it has IPV6_V6ONLY, which the list does not show.
		reachable := s.Addr() == netip.IPv6Unspecified() || s.Addr().Unmap() == family.Unspecified() || s.Addr().Unmap() == family.PodIP(&p.Status)
		switch {
		case int32(s.Port()) == to.port && reachable:
			return ""
		case int32(s.Port()) == to.port:
			bound = s
		case reachable:
			ports = append(ports, s.Port())
		}
	}
	if bound.Addr().Unmap().IsUnspecified() { // bound to 0.0.0.0, but the connection uses IPv6
		return fmt.Sprintf("pod %s listens only on IPv4: make the app listen on [::], or use only IPv4 in the Service's ipFamilies", p.Name)
	}
	if bound.IsValid() {
		where := "another address"
		if bound.Addr().Unmap().IsLoopback() {
			where = "loopback"
		}
		if !p.Spec.HostNetwork { // whose addresses are the host's
			where += " (" + bound.String() + ")"
		}
		return fmt.Sprintf("pod %s listens only on %s: make the app listen on %s", p.Name, where, clusternet.Select(family, "0.0.0.0", "[::]"))
	}
	text := fmt.Sprintf("nothing in pod %s listens on %s port %d", p.Name, to.protocol, to.port)
	switch {
	case p.Spec.HostNetwork: // the other sockets are the host's
		return text
	case slices.ContainsFunc(parseSockets(other), func(s netip.AddrPort) bool { return int32(s.Port()) == to.port }):
		return fmt.Sprintf("%s; it listens on that port with %s, so check the port's protocol", text, otherProtocol)
	case len(ports) == 0:
		return text + " or on any other port"
	}
	slices.Sort(ports)
	ports = slices.Compact(ports)
	var names []string
	for _, port := range ports[:min(len(ports), maxPortsNamed)] {
		names = append(names, strconv.Itoa(int(port)))
	}
	return fmt.Sprintf("%s; it listens on %s", text, strings.Join(names, ", "))
}

func parseSockets(texts []string) (all []netip.AddrPort) {
	for _, text := range texts {
		if s, err := netip.ParseAddrPort(text); err == nil {
			all = append(all, s)
		}
	}
	return all
}
