package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file implements "troupe why --from". Each step returns why.Done if it passes, why.Stuck if it would break
// the connection, or why.Silent if it cannot decide. The check stops at the first step that does not pass.

// connection follows a connection from a pod to a Service. Each step fills in the fields that the next needs.
type connection struct {
	view       view.View
	explain    func(api.Key) *messages.Reason
	request    *messages.CheckConnection
	serviceKey api.Key // of the Service

	client    *corev1.Pod
	service   *corev1.Service
	port      *corev1.ServicePort
	endpoints []graph.Endpoint

	secondFamily bool // the endpoints are those of the Service's second IP family
}

// CheckConnection returns the steps of a connection from client. explain returns the explanation of an object.
func CheckConnection(v view.View, m *messages.CheckConnection, client *corev1.Pod, explain func(api.Key) *messages.Reason) (steps []*messages.Reason) {
	c := &connection{view: v, explain: explain, request: m, client: client, serviceKey: ParseHost(m.Host, m.Namespace)}
	for _, step := range []struct {
		name string
		run  func() *messages.Reason
	}{
		{"client", c.checkClient},
		{"DNS", c.checkDNS},
		{"Service", c.checkService},
		{"endpoints", c.checkEndpoints},
		{"egress policy", c.checkEgress},
		{"ingress policy", c.checkIngress},
		{"network", c.checkNetwork},
		{"socket", c.checkSocket},
		{"dual-stack", c.checkSecondFamily},
	} {
		r := step.run()
		if r == nil { // the step does not apply
			continue
		}
		r.Name, r.Subject = step.name, step.name
		steps = append(steps, r)
		if r.State != rule.Done {
			break
		}
	}
	return steps
}

// ParseHost returns the Service that SERVICE[.NAMESPACE[.SUFFIX]] is meant to name.
func ParseHost(host, namespace string) api.Key {
	name, rest, _ := strings.Cut(strings.ToLower(host), ".")
	if other, _, _ := strings.Cut(rest, "."); other != "" {
		namespace = other
	}
	return api.Key{Resource: "services", Namespace: namespace, Name: name}
}

func (c *connection) checkClient() *messages.Reason {
	p := c.client
	if p.Status.PodIP == "" || api.Ended(p.Status.Phase) {
		return why.For(why.Stuck(catalog.ClientNotRunning, "pod %s is not running", p.Name), c.explain(api.KeyOf(p)))
	}
	if ips := p.Status.PodIPs; len(ips) > 1 {
		return why.Done("pod %s has the addresses %s and %s", p.Name, ips[0].IP, ips[1].IP)
	}
	return why.Done("pod %s has the address %s", p.Name, p.Status.PodIP)
}

func (c *connection) checkDNS() *messages.Reason {
	host := c.request.Host
	spec := &c.client.Spec
	domain := c.view.Domain
	for _, alias := range spec.HostAliases {
		if slices.Contains(alias.Hostnames, host) {
			return why.Stuck(catalog.ClusterDNSBypassed, "the pod's hostAliases map %s to %s, so it does not use the Service", host, alias.IP)
		}
	}
	config := ptr.Deref(spec.DNSConfig, corev1.PodDNSConfig{})
	clusterFirst := spec.DNSPolicy == corev1.DNSClusterFirstWithHostNet || spec.DNSPolicy == corev1.DNSClusterFirst && !spec.HostNetwork
	switch {
	case clusterFirst:
		config.Searches = append([]string{c.client.Namespace + ".svc." + domain, "svc." + domain, domain}, config.Searches...)
	case spec.DNSPolicy == corev1.DNSClusterFirst:
		return why.Stuck(catalog.ClusterDNSBypassed, "the pod uses hostNetwork and therefore the host's resolvers: set dnsPolicy to ClusterFirstWithHostNet")
	case !slices.Contains(config.Nameservers, c.view.ClusterDNS.String()):
		return why.Stuck(catalog.ClusterDNSBypassed, "the pod has dnsPolicy %s and does not use cluster DNS (%s): set dnsPolicy to ClusterFirst", spec.DNSPolicy, c.view.ClusterDNS)
	}
	full := c.serviceKey.Name + "." + c.serviceKey.Namespace + ".svc." + domain
	name, absolute := strings.CutSuffix(strings.ToLower(host), ".")
	completesName := func(search string) bool { return name+"."+strings.TrimSuffix(search, ".") == full }
	if name != full && (absolute || !slices.ContainsFunc(config.Searches, completesName)) {
		return why.Stuck(catalog.ServiceNotFound, "%s is not the name of a Service with the pod's search path: the full name has the form SERVICE.NAMESPACE.svc.%s", host, domain)
	}
	c.service = view.Get[*corev1.Service](c.view, c.serviceKey)
	if c.service == nil {
		return why.Stuck(catalog.ServiceNotFound, "%s does not resolve: there is no Service %s in the namespace %s%s", host, c.serviceKey.Name, c.serviceKey.Namespace, c.suggestService())
	}
	switch failure := c.dnsServerFailure(); {
	case failure != nil:
		return failure
	case c.service.Spec.Type == corev1.ServiceTypeExternalName:
		return why.Done("%s is an alias for %s", host, c.service.Spec.ExternalName)
	case c.service.Annotations[dockercompat.StableAddressAnnotation] != "":
		return why.Done("%s resolves to an address that leads to the pod on all ports", host)
	case c.headless():
		return why.Done("%s resolves to the addresses of the ready pods", host)
	}
	return why.Done("%s resolves to %s", host, cmp.Or(strings.Join(c.service.Spec.ClusterIPs, " and "), c.service.Spec.ClusterIP))
}

// suggestService continues a sentence about a missing Service. It suggests only what is in the client's namespace,
// because a namesake in another can be the database of another environment or tenant.
func (c *connection) suggestService() string {
	v, name, home := c.view.Optional(), c.serviceKey.Name, c.client.Namespace
	if c.serviceKey.Namespace != home {
		if view.Named[*corev1.Service](v, home, name) == nil {
			return ""
		}
		return fmt.Sprintf("; use %s for the one in the pod's own namespace", name)
	}
	for _, resource := range graph.Workloads {
		o := v.Object(api.Key{Resource: resource, Namespace: home, Name: name})
		if graph.IsReplicated(o) && len(graph.Sources(v, o)) == 0 {
			return fmt.Sprintf("; create one for %s %s", why.Kind(resource), name)
		}
	}
	return serviceNames(v, home)
}

func (c *connection) headless() bool { return c.service.Spec.ClusterIP == corev1.ClusterIPNone }

func (c *connection) checkService() *messages.Reason {
	svc, wanted := c.service, c.request.Port
	if svc.Spec.Type == corev1.ServiceTypeExternalName {
		return why.Silent(catalog.NotChecked, "Service %s is of type ExternalName, and the connection to %s is not followed", svc.Name, svc.Spec.ExternalName)
	}
	var names []string
	hint := ""
	for i := range svc.Spec.Ports {
		port := &svc.Spec.Ports[i]
		number := strconv.Itoa(int(port.Port))
		names = append(names, number+"/"+string(port.Protocol))
		isDefault := wanted == "" && len(svc.Spec.Ports) == 1
		selected := wanted == number || wanted == port.Name || isDefault
		if selected && (c.port == nil || port.Protocol == corev1.ProtocolTCP) {
			c.port = port
		}
		if wanted == port.TargetPort.String() {
			hint = fmt.Sprintf("; %s is the targetPort, so connect to port %s", wanted, number)
		}
	}
	// A client of a headless Service connects directly to a pod, so it can use a port that the Service does not declare.
	if number, err := strconv.ParseUint(wanted, 10, 16); c.headless() && err == nil && number > 0 {
		protocol := ptr.Deref(c.port, corev1.ServicePort{Protocol: corev1.ProtocolTCP}).Protocol
		c.port = &corev1.ServicePort{Port: int32(number), Protocol: protocol}
	}
	switch {
	case c.port == nil && wanted == "":
		return why.Silent(catalog.PortAmbiguous, "specify one of the ports of Service %s: %s", svc.Name, strings.Join(names, ", "))
	case c.port == nil:
		return why.Stuck(catalog.PortNotFound, "Service %s has no port %s, only %s%s", svc.Name, wanted, strings.Join(names, ", "), hint)
	case c.headless():
		return why.Done("Service %s is headless, so the client connects to port %d of a pod", svc.Name, c.port.Port)
	}
	return why.Done("port %d/%s of Service %s has targetPort %s", c.port.Port, c.port.Protocol, svc.Name, c.port.TargetPort.String())
}

func (c *connection) checkEndpoints() *messages.Reason {
	family := clusternet.ServiceFamilies(c.service)[0]
	if c.secondFamily {
		family = clusternet.ServiceFamilies(c.service)[1]
	}
	c.endpoints = graph.EndpointsOf(c.view, family, c.service, c.port)
	if len(c.endpoints) == 0 {
		cause := c.explain(c.serviceKey)
		if cause.State == rule.Done { // it may be scaled to zero, for example
			return why.For(why.Silent(catalog.NoReadyEndpoints, "Service %s has no ready endpoint at the moment", c.serviceKey.Name), cause)
		}
		return why.For(why.Stuck(catalog.NoReadyEndpoints, "Service %s has no ready endpoint for port %d", c.serviceKey.Name, c.port.Port), cause)
	}
	node := c.client.Spec.NodeName
	remote := func(e graph.Endpoint) bool { return e.Node != node }
	localOnly := ptr.Deref(c.service.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal
	if localOnly && !c.headless() {
		c.endpoints = slices.DeleteFunc(c.endpoints, remote)
		if len(c.endpoints) == 0 {
			return why.Stuck(catalog.NoLocalEndpoints, "Service %s has internalTrafficPolicy Local, and no ready endpoint on the client's node %s", c.serviceKey.Name, node)
		}
	}
	if c.toIngress() {
		if local := slices.DeleteFunc(slices.Clone(c.endpoints), remote); len(local) > 0 {
			c.endpoints = local
		}
	}
	return why.Done("%s %s ready", why.Count(len(c.endpoints), "endpoint"), why.Are(len(c.endpoints)))
}

// toIngress reports whether the endpoints are ingress proxies, of which a pod prefers its own node's.
func (c *connection) toIngress() bool {
	return c.serviceKey == ingressnet.Service && ingressnet.IsManaged(c.service)
}

// clientAddress returns the client's address in the family of an endpoint.
func (c *connection) clientAddress(e graph.Endpoint) string {
	return e.Family().PodIP(&c.client.Status).String()
}

// exemptFromPolicies reports whether no policy applies: a pod can always reach itself, and it and its node can always reach each other.
func (c *connection) exemptFromPolicies(e graph.Endpoint) bool {
	if e.Address == c.clientAddress(e) || e.Address == c.client.Status.HostIP || slices.Contains(c.client.Status.HostIPs, corev1.HostIP{IP: e.Address}) {
		return true
	}
	return (c.client.Spec.HostNetwork || c.toIngress()) && e.Node == c.client.Spec.NodeName
}

func (c *connection) checkEgress() *messages.Reason {
	egress := isolationOf(c.view, c.client, networkingv1.PolicyTypeEgress)
	for _, e := range c.endpoints {
		if c.toIngress() {
			e.Pod = ingressnet.ProxyPod(uint16(e.Port)) // the proxy has no real pod, so policies are matched against a stand-in
		}
		if !c.exemptFromPolicies(e) && !egress.allows(e, peerMatcher(c.view, e.Pod, e.Address)) {
			return why.Stuck(catalog.EgressDenied, "pod %s is isolated by %s, and no egress rule allows %s%s", c.client.Name, policyNames(c.view, egress), e, familyHint(c.view, egress, c.client.Namespace, e))
		}
	}
	if !c.view.NeedList(networkPolicies, c.client.Namespace) {
		return why.Done("no NetworkPolicy blocks the connection")
	}
	if len(egress.policies) == 0 {
		return why.Done("no NetworkPolicy restricts the client")
	}
	return why.Done("the connection is allowed under %s", policyNames(c.view, egress))
}

func (c *connection) checkIngress() *messages.Reason {
	r := why.Done("no NetworkPolicy restricts the endpoints")
	for _, e := range c.endpoints {
		switch ingress := isolationOf(c.view, e.Pod, networkingv1.PolicyTypeIngress); {
		case len(ingress.policies) == 0:
		case c.exemptFromPolicies(e) || ingress.allows(e, peerMatcher(c.view, c.client, c.clientAddress(e))):
			r = why.Done("the connection is allowed under %s", policyNames(c.view, ingress))
		default:
			return why.Stuck(catalog.IngressDenied, "the endpoint is isolated by %s, and no ingress rule allows pod %s to reach %s%s", policyNames(c.view, ingress), c.client.Name, e, familyHint(c.view, ingress, c.serviceKey.Namespace, e))
		}
	}
	if !c.view.NeedList(networkPolicies, c.serviceKey.Namespace) {
		return why.Done("no NetworkPolicy blocks the connection")
	}
	return r
}

// undeclaredHostPort reports whether e is a hostNetwork pod whose containers do not declare the port of e.
func undeclaredHostPort(e graph.Endpoint) bool {
	return e.Pod != nil && e.Pod.Spec.HostNetwork && !slices.ContainsFunc(e.Pod.Spec.Containers, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.ContainerPort == e.Port && p.Protocol == e.Protocol })
	})
}

func (c *connection) checkSocket() *messages.Reason {
	if c.toIngress() {
		return why.Done("the ingress proxy listens on port %d", c.port.Port)
	}
	checked := c.endpoints[:min(len(c.endpoints), maxEndpoints)]
	if c.headless() && !c.view.NeedAdmin() && slices.ContainsFunc(checked, undeclaredHostPort) { // or the user could scan the host
		return why.Silent(catalog.NotChecked, "an endpoint uses hostNetwork and does not declare port %d, so its sockets are not checked", c.port.Port)
	}
	switch check := checkSockets(c.view, checked); {
	case check.failed > 0:
		return why.Stuck(catalog.NotListening, "%s", check.problem)
	case check.unreachable > 0:
		return why.Silent(catalog.StatusUnknown, "the sockets of %s could not be read: a node is not responding, or a container has just exited", why.Count(check.unreachable, "pod"))
	case check.verified < len(checked):
		return why.Silent(catalog.NotChecked, "the sockets do not decide: an endpoint is not a pod, is privileged, has NET_ADMIN or a RuntimeClass, or uses SCTP")
	}
	return why.Done("the app listens on port %d (%s checked)", checked[0].Port, why.Count(len(checked), "pod"))
}
