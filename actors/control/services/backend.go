package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/endpointslice"
	"k8s.io/endpointslice/trafficdist"
	endpointsutil "k8s.io/endpointslice/util"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// backend is what one pod contributes to a Service's Endpoints and EndpointSlices. It is never modified.
type backend struct {
	ports     targetPorts
	address   *corev1.EndpointAddress // nil if the Endpoints omit the pod
	ready     bool                    // whether address is listed as ready
	endpoints []*discoveryv1.Endpoint // one for each family of the Service; nil if the family omits the pod
}

// targetPorts holds a pod's port number for each port of a Service.
type targetPorts []int32

// noPort is the number of a named port that the pod lacks.
const noPort = -1

func newBackend(svc *corev1.Service, p *corev1.Pod, zone string) *backend {
	families := clusternet.ServiceFamilies(svc)
	b := &backend{
		ports:     findTargetPorts(svc, p),
		ready:     svc.Spec.PublishNotReadyAddresses || endpointsutil.IsPodReady(p),
		endpoints: make([]*discoveryv1.Endpoint, len(families)),
	}
	hasPort := slices.ContainsFunc(b.ports, func(number int32) bool { return number != noPort })
	portless := len(svc.Spec.Ports) == 0
	fitsEndpoints := hasPort || portless && headless(svc)
	if fitsEndpoints && endpointsutil.ShouldPodBeInEndpoints(p, svc.Spec.PublishNotReadyAddresses) {
		b.address = endpointAddress(svc, p, podIP(families[0], p)) // Endpoints have only the primary family
	}
	const includeTerminating = true
	fitsSlices := hasPort || portless || headless(svc) // a headless Service's DNS records need no port
	if fitsSlices && endpointsutil.ShouldPodBeInEndpoints(p, includeTerminating) {
		for i, f := range families {
			b.endpoints[i] = sliceEndpoint(svc, p, podIP(f, p), zone)
		}
	}
	return b
}

func findTargetPorts(svc *corev1.Service, p *corev1.Pod) targetPorts {
	numbers := make(targetPorts, len(svc.Spec.Ports))
	for i := range numbers {
		numbers[i] = noPort
		if number, err := endpointslice.FindPort(p, &svc.Spec.Ports[i]); err == nil {
			numbers[i] = int32(number)
		}
	}
	return numbers
}

func (t targetPorts) forEndpoints(svc *corev1.Service) (ports []corev1.EndpointPort) {
	for i, port := range svc.Spec.Ports {
		if t[i] != noPort {
			ports = append(ports, corev1.EndpointPort{Name: port.Name, Port: t[i], Protocol: port.Protocol, AppProtocol: port.AppProtocol})
		}
	}
	return ports
}

// slicePorts converts the ports of Endpoints to those of an EndpointSlice.
func slicePorts(from []corev1.EndpointPort) []discoveryv1.EndpointPort {
	ports := []discoveryv1.EndpointPort{}
	for _, p := range from {
		ports = append(ports, discoveryv1.EndpointPort{Name: new(p.Name), Port: new(p.Port), Protocol: new(p.Protocol), AppProtocol: p.AppProtocol})
	}
	return ports
}

// endpointAddress returns a pod's entry in the Endpoints, or nil if ip is empty.
func endpointAddress(svc *corev1.Service, p *corev1.Pod, ip string) *corev1.EndpointAddress {
	if ip == "" {
		return nil
	}
	address := &corev1.EndpointAddress{IP: ip, TargetRef: podReference(p)}
	if p.Spec.NodeName != "" {
		address.NodeName = new(p.Spec.NodeName)
	}
	if endpointsutil.ShouldSetHostname(p, svc) {
		address.Hostname = p.Spec.Hostname
	}
	return address
}

// sliceEndpoint returns a pod's entry in an EndpointSlice, or nil if ip is empty.
func sliceEndpoint(svc *corev1.Service, p *corev1.Pod, ip, zone string) *discoveryv1.Endpoint {
	if ip == "" {
		return nil
	}
	e := discoveryv1.Endpoint{Addresses: []string{ip}, Conditions: endpointConditions(svc, p), TargetRef: podReference(p)}
	if p.Spec.NodeName != "" {
		e.NodeName = new(p.Spec.NodeName)
	}
	if zone != "" {
		e.Zone = new(zone)
	}
	if endpointsutil.ShouldSetHostname(p, svc) {
		e.Hostname = new(p.Spec.Hostname)
	}
	// ReconcileHints sets the topology hints in place. An endpoint's hints depend on no other endpoint.
	hinted := []discoveryv1.Endpoint{e}
	trafficdist.ReconcileHints(svc.Spec.TrafficDistribution, []*discoveryv1.EndpointSlice{{Endpoints: hinted}}, nil, nil)
	return &hinted[0]
}

func podReference(p *corev1.Pod) *corev1.ObjectReference {
	return &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID}
}
