package convert

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/dockercompat"
)

// maxPorts keeps a service's objects within the API's size limit. Kubernetes has no port ranges.
const maxPorts = 2000

// publishPorts translates "ports". It follows the other steps that set s.exclusive.
func (s *service) publishPorts() {
	if s.pod.Spec.HostNetwork || s.isInternal() {
		s.exclusive = s.exclusive || s.pod.Spec.HostNetwork
		if len(s.config.Ports) > 0 {
			s.warnf("ports", "ignored, as in Docker; publishing needs a network that is not internal, host or none")
		}
		return
	}
	if len(s.config.Ports) > maxPorts {
		s.failf("ports", `publishes more than %d ports; use a smaller range, or "network_mode: host"`, maxPorts)
		return
	}
	var fixed, random []corev1.ServicePort
	for _, config := range s.config.Ports {
		port, address, ok := s.parsePort(config)
		if !ok {
			continue
		}
		if address == netip.IPv6Unspecified() {
			s.warnf("ports", "%d is published only with IPv4; for IPv6, replace :: with the node's address", config.Target)
		}
		switch {
		case port.Port == 0 && !address.IsUnspecified():
			s.warnf("ports", `%d is not published, because %s cannot have a random port; specify one, or use "troupe port-forward"`, config.Target, address)
			continue
		case port.Port == 0:
			random = appendNew(random, servicePort(port.Protocol, port.TargetPort.IntVal, port.TargetPort.IntVal))
		case address.IsUnspecified():
			s.reserve("ports", "the port "+port.Name, "publish another port")
			fixed = appendNew(fixed, port)
		default:
			s.bindAddress(port, address)
		}
		if !address.IsLoopback() {
			s.published = appendNew(s.published, port)
		}
	}
	s.addLoopbackPorts(fixed)
	s.addPublicService(composelabels.PublishedSuffix, corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: fixed, AllocateLoadBalancerNodePorts: new(false)})
	s.addPublicService("-random", corev1.ServiceSpec{Type: corev1.ServiceTypeNodePort, Ports: random})
}

// parsePort returns a Port of 0 if Docker would choose it at random.
func (s *service) parsePort(config types.ServicePortConfig) (port corev1.ServicePort, address netip.Addr, ok bool) {
	first, _, isRange := strings.Cut(config.Published, "-") // Docker takes any one port of such a range
	if isRange {
		s.warnf("ports", "%d is published only at %s, the first port of %s; specify a single port", config.Target, first, config.Published)
	}
	published, portErr := strconv.ParseUint(cmp.Or(first, "0"), 10, 16)
	address, addressErr := netip.ParseAddr(cmp.Or(config.HostIP, "0.0.0.0"))
	if portErr != nil || addressErr != nil || len(validation.IsValidPortNum(int(config.Target))) > 0 {
		s.failf("ports", "the entry for port %d is invalid; use an IP address and ports from 1 to 65535", config.Target)
		return port, address, false
	}
	return servicePort(protocol(config.Protocol), int32(published), int32(config.Target)), address, true
}

func (s *service) bindAddress(port corev1.ServicePort, address netip.Addr) {
	if address == netip.IPv6Loopback() {
		s.warnf("ports", "%d is not published at ::1, which has no host ports; use 127.0.0.1", port.Port)
		return
	}
	s.reserve("ports", fmt.Sprintf("the port %s at %s", port.Name, address), "publish another port")
	if s.config.GetScale() > 1 {
		s.failf("ports", "replicas cannot share port %d at %s; remove the address", port.Port, address)
	}
	if !address.IsLoopback() {
		s.pinToNode("ports", address.String())
	} else if s.home.Node == "" && s.options.Node == "" {
		s.warnf("ports", `%s:%d refers to whichever node runs the pod; from other hosts, use "troupe port-forward"`, address, port.Port)
	}
	s.addHostPort(port, address.String())
}

// addLoopbackPorts makes http://localhost:PORT work for a user on the node. A LoadBalancer does not answer there.
func (s *service) addLoopbackPorts(ports []corev1.ServicePort) {
	if s.home.Node == "" || s.config.GetScale() > 1 || s.sleeps() {
		return
	}
	for _, port := range ports {
		s.addHostPort(port, "127.0.0.1")
	}
}

func (s *service) addHostPort(port corev1.ServicePort, address string) {
	s.exclusive = true
	s.container.Ports = appendNew(s.container.Ports, corev1.ContainerPort{
		ContainerPort: port.TargetPort.IntVal, Protocol: port.Protocol, HostPort: port.Port, HostIP: address,
	})
}

func (s *service) hasHostPorts() bool { return len(s.container.Ports) > 0 }

func (s *service) addPublicService(nameSuffix string, spec corev1.ServiceSpec) {
	if len(spec.Ports) == 0 {
		return
	}
	spec.Selector = s.serviceLabels()
	// Docker forwards to an unhealthy container too. A rolling update, however, must prefer ready pods, and waking waits for one.
	spec.PublishNotReadyAddresses = s.exclusive && !s.sleeps()
	object := &corev1.Service{ObjectMeta: s.metadata(nameSuffix), Spec: spec}
	object.Annotations = map[string]string{dockercompat.ClientAddressAnnotation: "true"}
	if !s.exclusive && !s.sleeps() {
		object.Annotations[dockercompat.UnreadyFallbackAnnotation] = "true"
	}
	s.addObject("v1", "Service", object)
}

// declaredPorts returns the container's ports that x-troupe.port, "ports" and "expose" name.
func (s *service) declaredPorts() (ports []corev1.ServicePort) {
	if port := s.extension.port; port != 0 {
		ports = append(ports, servicePort(corev1.ProtocolTCP, port, port))
	}
	configs := slices.Clone(s.config.Ports)
	for _, entry := range s.config.Expose {
		exposed, err := types.ParsePortConfig(entry)
		if err != nil {
			s.warnf("expose", "%q is ignored; use PORT[-PORT][/PROTOCOL]", entry)
		}
		configs = append(configs, exposed...)
	}
	for _, config := range configs[:min(len(configs), maxPorts)] {
		ports = appendNew(ports, servicePort(protocol(config.Protocol), int32(config.Target), int32(config.Target)))
	}
	return ports
}

func servicePort(protocol corev1.Protocol, port, target int32) corev1.ServicePort {
	name := fmt.Sprintf("%s-%d", strings.ToLower(string(protocol)), port)
	return corev1.ServicePort{Name: name, Protocol: protocol, Port: port, TargetPort: intstr.FromInt32(target)}
}

func protocol(name string) corev1.Protocol {
	return corev1.Protocol(strings.ToUpper(cmp.Or(name, "tcp")))
}
