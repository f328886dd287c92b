package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/endpointslice"
	"k8s.io/endpointslice/trafficdist"
	endpointsutil "k8s.io/endpointslice/util"
	kubeendpoints "k8s.io/kubernetes/pkg/api/v1/endpoints"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// addressesMax limits the addresses in an Endpoints object, as in Kubernetes. EndpointSlices list all.
const addressesMax = 1000

// endpointsOf returns the desired Endpoints of a Service with a selector. was is the current object, or nil.
// Unlike [reconcile.Ensure], it does not copy the old addresses, which would slow down large Services.
func endpointsOf(svc *corev1.Service, was *corev1.Endpoints, pods []*corev1.Pod) *corev1.Endpoints {
	e := &corev1.Endpoints{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Endpoints"}, ObjectMeta: metav1.ObjectMeta{Namespace: svc.Namespace, Name: svc.Name}}
	if was != nil {
		e.ObjectMeta = *was.ObjectMeta.DeepCopy()
	}
	e.Labels = maps.Clone(svc.Labels)
	if e.Labels == nil {
		e.Labels = map[string]string{}
	}
	delete(e.Labels, corev1.IsHeadlessService)
	if headless(svc) {
		e.Labels[corev1.IsHeadlessService] = ""
	}
	e.Labels[endpointsManagedBy] = endpointsController
	e.OwnerReferences = ownerReferences(svc) // for garbage collection
	e.Subsets = subsets(svc, pods)
	delete(e.Annotations, corev1.EndpointsOverCapacity)
	if truncate(e.Subsets) {
		metav1.SetMetaDataAnnotation(&e.ObjectMeta, corev1.EndpointsOverCapacity, "truncated")
		e.Subsets = slices.DeleteFunc(e.Subsets, func(s corev1.EndpointSubset) bool { return len(s.Addresses)+len(s.NotReadyAddresses) == 0 })
	}
	return e
}

// ownerReferences returns the references for an object that svc controls.
func ownerReferences(svc *corev1.Service) []metav1.OwnerReference {
	return []metav1.OwnerReference{*metav1.NewControllerRef(svc, corev1.SchemeGroupVersion.WithKind("Service"))}
}

func headless(svc *corev1.Service) bool { return svc.Spec.ClusterIP == corev1.ClusterIPNone }

// podIP returns a pod's address of a family, or "" if it has none.
func podIP(f clusternet.Family, p *corev1.Pod) string {
	if f == clusternet.IPv4 && !strings.Contains(p.Status.PodIP, ":") {
		return p.Status.PodIP
	}
	if ip := f.PodIP(&p.Status); ip.IsValid() {
		return ip.String()
	}
	return ""
}

// subsets groups the pods' ready and unready addresses by ports, for an Endpoints object.
func subsets(svc *corev1.Service, pods []*corev1.Pod) (all []corev1.EndpointSubset) {
	for _, p := range pods {
		ip := podIP(clusternet.ServiceFamilies(svc)[0], p) // Endpoints have only the primary family
		if ip == "" || !endpointsutil.ShouldPodBeInEndpoints(p, svc.Spec.PublishNotReadyAddresses) {
			continue
		}
		address := corev1.EndpointAddress{
			IP:        ip,
			TargetRef: &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		}
		if p.Spec.NodeName != "" {
			address.NodeName = ptr.To(p.Spec.NodeName)
		}
		if endpointsutil.ShouldSetHostname(p, svc) {
			address.Hostname = p.Spec.Hostname
		}
		var ports []corev1.EndpointPort
		for i := range svc.Spec.Ports {
			port := &svc.Spec.Ports[i]
			if number, err := endpointslice.FindPort(p, port); err == nil { // otherwise the pod lacks the port; see portsMissing
				ports = append(ports, corev1.EndpointPort{Name: port.Name, Port: int32(number), Protocol: port.Protocol, AppProtocol: port.AppProtocol})
			}
		}
		if len(ports) == 0 && (len(svc.Spec.Ports) > 0 || !headless(svc)) {
			continue
		}
		if len(all) == 0 || !slices.Equal(all[len(all)-1].Ports, ports) {
			all = append(all, corev1.EndpointSubset{Ports: ports})
		}
		addAddress(&all[len(all)-1], address, svc, p)
	}
	if len(all) == 1 { // the usual case; repacking takes a millisecond per hundred addresses
		return kubeendpoints.SortSubsets(all)
	}
	return kubeendpoints.RepackSubsets(all)
}

// addAddress adds the address of p to a subset, as ready or not ready.
func addAddress(to *corev1.EndpointSubset, address corev1.EndpointAddress, svc *corev1.Service, p *corev1.Pod) {
	if svc.Spec.PublishNotReadyAddresses || endpointsutil.IsPodReady(p) {
		to.Addresses = append(to.Addresses, address)
	} else {
		to.NotReadyAddresses = append(to.NotReadyAddresses, address)
	}
}

// truncate limits the subsets to addressesMax addresses, dropping unready ones first.
func truncate(all []corev1.EndpointSubset) (cut bool) {
	left := addressesMax
	take := func(a []corev1.EndpointAddress) []corev1.EndpointAddress {
		n := min(len(a), left)
		left -= n
		cut = cut || n < len(a)
		if n == 0 {
			return nil
		}
		return a[:n]
	}
	for i := range all {
		all[i].Addresses = take(all[i].Addresses)
	}
	for i := range all {
		all[i].NotReadyAddresses = take(all[i].NotReadyAddresses)
	}
	return cut
}

// groupKey identifies the endpoints that can share a slice.
type groupKey struct {
	family discoveryv1.AddressType
	ports  endpointsutil.PortMapKey
}

// group holds the endpoints that have the same family and ports.
type group struct {
	family    discoveryv1.AddressType
	ports     []discoveryv1.EndpointPort
	endpoints []discoveryv1.Endpoint
}

// groups returns the endpoints of a Service with a selector, including those of terminating pods.
// A family without endpoints has one empty group.
func (s *state) groups(svc *corev1.Service, pods []*corev1.Pod) map[groupKey]*group {
	all := map[groupKey]*group{}
	for _, f := range clusternet.ServiceFamilies(svc) {
		found := s.groupsOf(f, svc, pods)
		for _, g := range found {
			// This sets the topology hints of g.endpoints in place.
			trafficdist.ReconcileHints(svc.Spec.TrafficDistribution, []*discoveryv1.EndpointSlice{{Endpoints: g.endpoints}}, nil, nil)
			addToGroup(all, f, g.ports, g.endpoints...)
		}
		if len(found) == 0 {
			addToGroup(all, f, []discoveryv1.EndpointPort{})
		}
	}
	return all
}

// groupsOf returns the endpoints of one family, by their port numbers.
func (s *state) groupsOf(f clusternet.Family, svc *corev1.Service, pods []*corev1.Pod) map[string]*group {
	byPorts := map[string]*group{}
	const includeTerminating = true
	var numbers []byte // the key in byPorts, such as "80 443 "
	for _, p := range pods {
		ip := podIP(f, p)
		if ip == "" || !endpointsutil.ShouldPodBeInEndpoints(p, includeTerminating) {
			continue
		}
		ports := []discoveryv1.EndpointPort{}
		numbers = numbers[:0]
		for i := range svc.Spec.Ports {
			port := &svc.Spec.Ports[i]
			number, err := endpointslice.FindPort(p, port)
			if err == nil {
				ports = append(ports, discoveryv1.EndpointPort{Name: ptr.To(port.Name), Port: ptr.To(int32(number)), Protocol: ptr.To(port.Protocol), AppProtocol: port.AppProtocol})
			}
			numbers = append(strconv.AppendInt(numbers, int64(number), 10), ' ') // 0: the pod lacks the port
		}
		if len(ports) == 0 && len(svc.Spec.Ports) > 0 && !headless(svc) { // a headless Service's DNS records need no port
			continue
		}
		g := byPorts[string(numbers)]
		if g == nil {
			g = &group{ports: ports}
			byPorts[string(numbers)] = g
		}
		e := discoveryv1.Endpoint{
			Addresses:  []string{ip},
			Conditions: endpointConditions(svc, p),
			TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID},
		}
		if p.Spec.NodeName != "" {
			e.NodeName = ptr.To(p.Spec.NodeName)
			if n := journal.MustGet[*corev1.Node](s.hub, "", p.Spec.NodeName); n != nil && n.Labels[corev1.LabelTopologyZone] != "" {
				e.Zone = ptr.To(n.Labels[corev1.LabelTopologyZone])
			}
		}
		if endpointsutil.ShouldSetHostname(p, svc) {
			e.Hostname = ptr.To(p.Spec.Hostname)
		}
		g.endpoints = append(g.endpoints, e)
	}
	return byPorts
}

func endpointConditions(svc *corev1.Service, p *corev1.Pod) discoveryv1.EndpointConditions {
	serving := endpointsutil.IsPodReady(p)
	terminating := p.DeletionTimestamp != nil
	ready := svc.Spec.PublishNotReadyAddresses || serving && !terminating
	return discoveryv1.EndpointConditions{Ready: &ready, Serving: &serving, Terminating: &terminating}
}

func addToGroup(all map[groupKey]*group, f clusternet.Family, ports []discoveryv1.EndpointPort, endpoints ...discoveryv1.Endpoint) {
	key := groupKey{f.AddressType(), endpointsutil.NewPortMapKey(ports)}
	if all[key] == nil {
		all[key] = &group{family: key.family, ports: ports}
	}
	all[key].endpoints = append(all[key].endpoints, endpoints...)
}

// shouldMirror reports whether user-managed Endpoints are mirrored to EndpointSlices.
func shouldMirror(e *corev1.Endpoints) bool {
	_, isLeaderLock := e.Annotations["control-plane.alpha.kubernetes.io/leader"]
	return e.Labels[discoveryv1.LabelSkipMirror] != "true" && !isLeaderLock
}

// mirror converts user-managed Endpoints to groups.
func mirror(e *corev1.Endpoints) map[groupKey]*group {
	all := map[groupKey]*group{}
	for _, subset := range e.Subsets {
		ports := []discoveryv1.EndpointPort{}
		for _, p := range subset.Ports {
			ports = append(ports, discoveryv1.EndpointPort{Name: ptr.To(p.Name), Port: ptr.To(p.Port), Protocol: ptr.To(p.Protocol), AppProtocol: p.AppProtocol})
		}
		add := func(addresses []corev1.EndpointAddress, ready bool) {
			for _, a := range addresses {
				one := discoveryv1.Endpoint{
					Addresses: []string{a.IP}, Conditions: discoveryv1.EndpointConditions{Ready: ptr.To(ready)},
					TargetRef: a.TargetRef, NodeName: a.NodeName,
				}
				if a.Hostname != "" {
					one.Hostname = ptr.To(a.Hostname)
				}
				family := clusternet.IPv4
				if ip := clusternet.IPv6.First(a.IP); ip.IsValid() {
					family = clusternet.IPv6
					one.Addresses[0] = ip.String()
				}
				addToGroup(all, family, ports, one)
			}
		}
		add(subset.NotReadyAddresses, false)
		add(subset.Addresses, true)
	}
	return all
}
