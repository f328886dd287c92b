package convert

import (
	"fmt"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
)

// addIngress serves the hosts of x-troupe.host over HTTPS.
func (s *service) addIngress() {
	hosts := s.extension.hosts
	if len(hosts) == 0 {
		if s.extension.port != 0 && !s.sleeps() {
			s.failf("x-troupe.port", "has no effect alone; add host or sleep")
		}
		return
	}
	ports := slices.DeleteFunc(s.declaredPorts(), func(p corev1.ServicePort) bool { return p.Protocol != corev1.ProtocolTCP })
	if s.extension.port == 0 && len(ports) != 1 {
		s.failf("x-troupe.host", "the service declares %d TCP ports; set x-troupe.port to the container's HTTP port", len(ports))
		return
	}
	port := ports[0] // declaredPorts lists x-troupe.port first
	for _, published := range s.config.Ports {
		isTarget := func(p types.ServicePortConfig) bool { return int32(p.Target) == port.Port }
		if published.Published == fmt.Sprint(port.Port) && !slices.ContainsFunc(s.config.Ports, isTarget) {
			s.warnf("x-troupe.port", "%d is a port of the host; you probably need the container's port, %d", port.Port, published.Target)
		}
	}
	s.checkIngressPorts()
	// Unlike the Service for the name, this one has only ready pods.
	backend := &corev1.Service{ObjectMeta: s.metadata("-http"), Spec: corev1.ServiceSpec{Selector: s.serviceLabels(), Ports: ports[:1]}}
	s.addObject("v1", "Service", backend)
	routes := networkingv1.IngressRuleValue{HTTP: &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{{
		Path:     "/",
		PathType: new(networkingv1.PathTypePrefix),
		Backend: networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{
			Name: backend.Name, Port: networkingv1.ServiceBackendPort{Number: port.Port},
		}},
	}}}}
	spec := networkingv1.IngressSpec{IngressClassName: new("troupe"), TLS: []networkingv1.IngressTLS{{Hosts: hosts}}}
	for _, host := range hosts {
		s.reserve("x-troupe.host", "the host "+host, "give each service its own")
		spec.Rules = append(spec.Rules, networkingv1.IngressRule{Host: host, IngressRuleValue: routes})
		s.result.URLs = append(s.result.URLs, "https://"+host)
	}
	s.addObject("networking.k8s.io/v1", "Ingress", &networkingv1.Ingress{ObjectMeta: s.metadata(""), Spec: spec})
}

// checkIngressPorts rejects published ports that would take the place of the ingress.
func (c *converter) checkIngressPorts() {
	for _, name := range sortedKeys(c.project.Services) {
		for _, port := range c.project.Services[name].Ports {
			if protocol(port.Protocol) == corev1.ProtocolTCP && (port.Published == "80" || port.Published == "443") {
				c.about("service", name).failf("ports", `x-troupe.host needs port %s for the ingress; publish another, or put "ports: !reset []" in an override file`, port.Published)
			}
		}
	}
}
