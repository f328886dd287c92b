package rules

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/hostrefs"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file finds what blocks a pod's connection, mostly with the steps of "why --from".

// dnsDelay is how long a new Service can be missing from DNS.
const dnsDelay = 5 * time.Second

// findObstacle returns a reason that is stuck if something blocks the connection, done if nothing does any
// longer, and otherwise unknown. Its cause, if any, refers to the object to examine next.
func findObstacle(v view.View, p *corev1.Pod, to graph.Connection) *messages.Reason {
	c := &connection{view: v, explain: why.Object, client: p, serviceKey: to.Target, request: &messages.CheckConnection{Host: to.Host}}
	if port := to.Address.Port(); port != 0 {
		c.request.Port = strconv.Itoa(int(port))
	}
	switch {
	case to.Result == graph.NameNotFound || to.Result == graph.LookupFailed:
		return c.nameObstacle(to)
	case to.Address.Addr().IsLoopback():
		return loopbackObstacle(v, p, to.Address)
	case to.Target.Resource == "pods":
		return c.podObstacle(view.Get[*corev1.Pod](v, to.Target), to.Address)
	case to.Target.Resource == "services":
		if c.service = view.Get[*corev1.Service](v, to.Target); c.service.Spec.Type != corev1.ServiceTypeExternalName {
			return c.serviceObstacle(to)
		}
	}
	return c.addressObstacle(to)
}

func firstObstacle(steps ...func() *messages.Reason) *messages.Reason {
	for _, step := range steps {
		if r := step(); r != nil && r.State != rule.Done {
			return r
		}
	}
	return why.Done("nothing blocks it now")
}

func (c *connection) serviceObstacle(to graph.Connection) *messages.Reason {
	if to.Result == graph.NotObserved && usesHostDNS(c.client) {
		return c.checkDNS()
	}
	if c.headless() && isUnusedPodAddress(c.view, to.Address.Addr()) && !lacksEndpoints(c.view, c.service) {
		return c.addressObstacle(to)
	}
	if sleepingService(c.service) {
		return why.Done("Service %s is scaled to zero until the next connection", c.service.Name)
	}
	ips := c.service.Spec.ClusterIPs
	c.secondFamily = len(ips) > 1 && ips[1] == to.Address.Addr().String()
	steps := []func() *messages.Reason{c.checkService, c.checkEndpoints, c.limitEndpoints, c.checkEgress, c.checkIngress}
	if to.Failed() { // a mere mention does not justify queries to nodes
		steps = append(steps, c.networkObstacle, c.checkSocket)
	}
	r := firstObstacle(steps...)
	if r.Code == catalog.PortAmbiguous && lacksEndpoints(c.view, c.service) {
		return c.noEndpoints()
	}
	if slices.Contains([]string{catalog.IngressDenied, catalog.NotListening, catalog.StatusUnknown}, r.Code) {
		r.Causes = []*messages.Reason{why.Object(c.serviceKey)}
	}
	return r
}

func usesHostDNS(p *corev1.Pod) bool {
	fallsBackToHost := p.Spec.DNSPolicy == corev1.DNSClusterFirst && p.Spec.HostNetwork
	return p.Spec.DNSConfig == nil && (p.Spec.DNSPolicy == corev1.DNSDefault || fallsBackToHost)
}

func (c *connection) limitEndpoints() *messages.Reason {
	if c.view.Purpose != view.Single {
		c.endpoints = first(maxEndpointsBrief, c.endpoints)
	}
	return nil
}

func (c *connection) noEndpoints() *messages.Reason {
	return why.For(why.Stuck(catalog.NoReadyEndpoints, "Service %s has no ready endpoint", c.serviceKey.Name), why.Object(c.serviceKey))
}

func tcpEndpoint(address netip.AddrPort) graph.Endpoint {
	return graph.Endpoint{Address: address.Addr().String(), Port: int32(address.Port()), Protocol: corev1.ProtocolTCP}
}

// podObstacle checks a direct connection, which is like one through a headless Service with a single endpoint.
func (c *connection) podObstacle(server *corev1.Pod, address netip.AddrPort) *messages.Reason {
	e := tcpEndpoint(address)
	e.Pod, e.Node = server, server.Spec.NodeName
	c.service = &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone}}
	c.port = &corev1.ServicePort{Port: e.Port}
	c.endpoints = []graph.Endpoint{e}
	r := firstObstacle(c.checkEgress, c.checkIngress, c.networkObstacle, c.checkSocket)
	if r.Code == catalog.NotListening || r.Code == catalog.StatusUnknown {
		why.For(why.As(catalog.Explained, r), why.Object(api.KeyOf(server))) // no targetPort is involved
	}
	return r
}

// addressObstacle checks a destination that is outside the cluster, or that the user cannot read.
func (c *connection) addressObstacle(to graph.Connection) *messages.Reason {
	if isUnusedPodAddress(c.view, to.Address.Addr()) {
		return why.Stuck(catalog.DependencyUnreachable, "no pod has that IP now, so the app may have kept a replaced pod's address: make it resolve the name again, or use a Service with a cluster IP")
	}
	e := tcpEndpoint(to.Address)
	mayMatch := func(namespace string, peer networkingv1.NetworkPolicyPeer) bool {
		mayBePod := peer.NamespaceSelector != nil && to.Address.Addr().IsPrivate()
		return mayBePod || peerMatcher(c.view, nil, e.Address)(namespace, peer)
	}
	egress := isolationOf(c.view, c.client, networkingv1.PolicyTypeEgress)
	if to.Result == graph.NoResponse && !c.exemptFromPolicies(e) && !egress.allows(e, mayMatch) {
		return why.Stuck(catalog.EgressDenied, "the pod is isolated by %s, and no egress rule allows that address and port", policyNames(c.view, egress))
	}
	mayBeHidden := to.Address.Addr().IsPrivate() && !c.view.NeedList("pods", "") // whether or not such a Service exists
	if to.Result == graph.Refused && mayBeHidden {
		return why.Stuck(catalog.DependencyUnreachable, "nothing listens on that port there, or a firewall rejects it; it may be a Service that you cannot read, as in another namespace")
	}
	if to.Result == graph.Refused {
		return why.Stuck(catalog.DependencyUnreachable, "nothing listens on that port there, or a firewall rejects it")
	}
	return why.Stuck(catalog.DependencyUnreachable, "the address is wrong or down, or a firewall blocks it")
}

// isUnusedPodAddress reports whether ip is in a node's pod CIDR, but no pod has it. A CNI plugin may assign
// it on any node.
func isUnusedPodAddress(v view.View, ip netip.Addr) bool {
	assigns := func(text string) bool {
		cidr, err := netip.ParsePrefix(text)
		return err == nil && cidr.Contains(ip) && cidr.Addr().Next().Less(ip) // the first two addresses are the node's
	}
	inPodCIDR := slices.ContainsFunc(view.AllOf[*corev1.Node](v, ""), func(n *corev1.Node) bool { return slices.ContainsFunc(n.Spec.PodCIDRs, assigns) })
	return inPodCIDR && v.NeedList("pods", "") && graph.PodWithIP(v, "", ip) == (api.Key{})
}

func loopbackObstacle(v view.View, p *corev1.Pod, to netip.AddrPort) *messages.Reason {
	var ports []string
	var misbound netip.AddrPort
	for _, l := range v.Activity(p).GetListeners() {
		at, _ := netip.ParseAddrPort(l.Address)
		coversFamily := at.Addr().IsUnspecified() && (at.Addr().Is6() || to.Addr().Is4())
		switch port := strconv.Itoa(int(at.Port())); {
		case at.Port() == to.Port() && (coversFamily || at.Addr().Unmap() == to.Addr()):
			return why.Done("the pod listens on that port now")
		case at.Port() == to.Port():
			misbound = at
		case !slices.Contains(ports, port):
			ports = append(ports, port)
		}
	}
	if misbound.IsValid() {
		return why.Stuck(catalog.DependencyUnreachable, "it dials %s, but the server in its pod listens only on %s", to, misbound)
	}
	r := why.Stuck(catalog.DependencyUnreachable, "localhost is its own pod, where nothing listens on that port")
	if len(ports) > 0 {
		why.Append(r, ", only on %s", strings.Join(first(maxPortsNamed, ports), ", "))
	}
	for _, svc := range view.AllOf[*corev1.Service](v, p.Namespace) {
		if !graph.SelectsPod(svc, p) && slices.ContainsFunc(svc.Spec.Ports, func(port corev1.ServicePort) bool { return port.Port == int32(to.Port()) }) {
			why.Append(r, "; to reach the Service that has this port, configure the app with the host name %s", svc.Name)
			break
		}
	}
	return r
}

func (c *connection) nameObstacle(to graph.Connection) *messages.Reason {
	v := c.view
	switch target := v.Object(to.Target).(type) {
	case *corev1.Pod:
		if containersReady(target) {
			return why.Done("pod %s is ready now", target.Name)
		}
		return why.For(why.Stuck(catalog.NameNotResolved, "pod %s is not ready, so it has no DNS name; if peers must find each other to become ready, set publishNotReadyAddresses on their Service", target.Name), why.Object(to.Target))
	case *corev1.Service:
		c.service = target
		switch {
		case target.Spec.Type == corev1.ServiceTypeExternalName:
			return why.For(why.Stuck(catalog.NameNotResolved, "Service %s is an alias for %s, which does not resolve", target.Name, target.Spec.ExternalName), why.Object(to.Target))
		case c.headless() && lacksEndpoints(v, target):
			return c.noEndpoints()
		case !c.headless() && to.LastSeen.Sub(target.CreationTimestamp.Time) > dnsDelay && !strings.HasSuffix(to.Host, v.Domain):
			return why.Stuck(catalog.NameNotResolved, "the Service exists, but the app's resolver does not use the search path: write %s.%s.svc.%s", target.Name, target.Namespace, v.Domain)
		}
		return why.Done("Service %s resolves now", target.Name)
	}
	// A name with two labels is taken for a Service only if its namespace has Services, or the pod's has a namesake.
	c.serviceKey = ParseHost(to.Host, c.client.Namespace)
	_, hasServiceForm := hostrefs.Service(to.Host, c.client.Namespace, v.Domain)
	suggestion := c.suggestService()
	isDomain := strings.Count(to.Host, ".") == 1 && suggestion == "" && len(v.List("services", c.serviceKey.Namespace)) == 0
	switch {
	case hasServiceForm && !isDomain && v.Missing(c.serviceKey):
		return why.Stuck(catalog.NameNotResolved, "there is no such Service in the namespace %s%s", private(v, to, c.serviceKey.Namespace, "that it searches"), suggestion)
	case strings.Contains(to.Host, ".svc.") && !strings.HasSuffix(to.Host, "."+v.Domain) && v.Exists(c.serviceKey):
		return why.Stuck(catalog.NameNotResolved, "the full name of a Service ends in .svc.%s", v.Domain)
	case to.Result == graph.LookupFailed:
		r := why.Stuck(catalog.UpstreamDNSFailing, "the upstream DNS servers of node %s fail or do not respond, so the name may be correct", c.client.Spec.NodeName)
		if nodeFailure(v, c.client.Spec.NodeName, func(r *messages.Reason) bool { return r.Code == catalog.UpstreamDNSFailing }) != nil {
			why.For(r, why.Object(view.NodeKey(c.client.Spec.NodeName)))
		}
		return r
	}
	return why.Stuck(catalog.NameNotResolved, "DNS has no such name, so check the spelling")
}

// serviceNames continues a sentence about a namespace, if that has only a few Services.
func serviceNames(v view.View, namespace string) string {
	const maxNames = 6
	var names []string
	for _, record := range first(maxNames+1, v.List("services", namespace)) {
		names = append(names, record.Key.Name)
	}
	if len(names) == 0 || len(names) > maxNames {
		return ""
	}
	return ", which has " + strings.Join(names, ", ")
}
