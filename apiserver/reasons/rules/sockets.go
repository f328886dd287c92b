package rules

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/apiserver/querygroup"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

const maxPortsNamed = 8

// socketCheck is the result of checking the sockets behind some endpoints.
type socketCheck struct {
	problem          string // of the first endpoint that does not listen
	failed, verified int
	starting         int // failed endpoints whose app may still be starting
	unreachable      int // endpoints whose node did not respond
}

// checkSockets queries the nodes of endpoints concurrently.
func checkSockets(v view.View, endpoints []graph.Endpoint) (c socketCheck) {
	lists := make([]*messages.SocketList, len(endpoints))
	errs := make([]error, len(endpoints))
	var queries querygroup.Group
	for i, e := range endpoints {
		if e.Pod != nil && socketsAreConclusive(e.Pod, e.Protocol) {
			queries.Go(func() { lists[i], errs[i] = v.Sockets(e.Pod) })
		}
	}
	queries.Wait()
	for i, e := range endpoints {
		switch {
		case errs[i] != nil:
			c.unreachable++
		case lists[i] == nil: // not queried
		default:
			problem := notListening(e.Pod, lists[i], e)
			if problem == "" {
				c.verified++
				continue
			}
			c.failed++
			if mayBeStarting(v, e, lists[i]) {
				c.starting++
			}
			if c.problem == "" {
				c.problem = problem
			}
		}
	}
	if c.failed > 0 && c.verified > 0 {
		c.problem += fmt.Sprintf(" (%d of %d checked pods)", c.failed, c.failed+c.verified)
	}
	return c
}

// mayBeStarting reports whether the pod of e is new, has opened no port yet, and is ready only for lack of a probe.
func mayBeStarting(v view.View, e graph.Endpoint, sockets *messages.SocketList) bool {
	hasProbe := func(c corev1.Container) bool { return c.ReadinessProbe != nil || c.StartupProbe != nil }
	listens := len(sockets.Tcp) > 0 || e.Protocol == corev1.ProtocolUDP && len(sockets.Udp) > 0
	isNew := v.Now.Sub(firstStart(e.Pod)) < initTimeout
	return isNew && !listens && !slices.ContainsFunc(e.Pod.Spec.Containers, hasProbe)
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
			netAdmin := s.Capabilities != nil && slices.ContainsFunc(s.Capabilities.Add, grantsNetAdmin)
			return privileged || netAdmin
		})
}

// grantsNetAdmin accepts the same spellings as the container runtime.
func grantsNetAdmin(c corev1.Capability) bool {
	name := strings.TrimPrefix(strings.ToUpper(string(c)), "CAP_")
	return name == "NET_ADMIN" || name == "ALL"
}

// notListening explains why a pod with these sockets refuses connections to a port, or returns "".
func notListening(p *corev1.Pod, list *messages.SocketList, to graph.Endpoint) string {
	same, other, otherProtocol := list.Tcp, list.Udp, corev1.ProtocolUDP
	if to.Protocol == corev1.ProtocolUDP {
		same, other, otherProtocol = list.Udp, list.Tcp, corev1.ProtocolTCP
	}
	family := to.Family()
	var bound netip.AddrPort // a socket with the right port, but an address that clients do not reach
	var ports []uint16       // the other ports that clients can reach
	for _, s := range parseSockets(same) {
		// A socket at :: accepts IPv4 too, unless it has IPV6_V6ONLY, which the list does not show.
		reachable := s.Addr() == netip.IPv6Unspecified() || s.Addr().Unmap() == family.Unspecified() || s.Addr().Unmap() == family.PodIP(&p.Status)
		switch {
		case int32(s.Port()) == to.Port && reachable:
			return ""
		case int32(s.Port()) == to.Port:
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
	text := fmt.Sprintf("nothing in pod %s listens on %s port %d", p.Name, to.Protocol, to.Port)
	switch {
	case p.Spec.HostNetwork: // the other sockets are the host's
		return text
	case slices.ContainsFunc(parseSockets(other), func(s netip.AddrPort) bool { return int32(s.Port()) == to.Port }):
		return fmt.Sprintf("%s; it listens on that port with %s, so check the port's protocol", text, otherProtocol)
	case len(ports) == 0:
		return text + " or on any other port"
	}
	slices.Sort(ports)
	ports = slices.Compact(ports)
	var names []string
	for _, port := range first(maxPortsNamed, ports) {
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
