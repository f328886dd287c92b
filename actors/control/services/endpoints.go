package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	endpointsutil "k8s.io/endpointslice/util"
	kubeendpoints "k8s.io/kubernetes/pkg/api/v1/endpoints"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// addressesMax limits the addresses in an Endpoints object, as in Kubernetes. EndpointSlices list all.
const addressesMax = 1000

// endpointsOf returns the desired Endpoints of a Service with a selector. was is the current object, or nil.
// Unlike [reconcile.Ensure], it does not copy the old addresses, which would slow down large Services.
func endpointsOf(svc *corev1.Service, was *corev1.Endpoints, backends []*backend) *corev1.Endpoints {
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
	e.Subsets = subsets(svc, backends)
	delete(e.Annotations, corev1.EndpointsOverCapacity)
	if truncate(e.Subsets) {
		metav1.SetMetaDataAnnotation(&e.ObjectMeta, corev1.EndpointsOverCapacity, "truncated")
		e.Subsets = slices.DeleteFunc(e.Subsets, func(s corev1.EndpointSubset) bool { return len(s.Addresses)+len(s.NotReadyAddresses) == 0 })
	}
	return e
}

// sameEndpointsObject is [api.Same], but detects a change of readiness without encoding all addresses.
func sameEndpointsObject(a, b *corev1.Endpoints) bool {
	sameReadyCount := func(a, b corev1.EndpointSubset) bool { return len(a.Addresses) == len(b.Addresses) }
	return slices.EqualFunc(a.Subsets, b.Subsets, sameReadyCount) && api.Same(a, b)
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
func subsets(svc *corev1.Service, backends []*backend) (all []corev1.EndpointSubset) {
	for _, same := range splitByPorts(backends, func(b *backend) bool { return b.address != nil }) {
		subset := corev1.EndpointSubset{Ports: same[0].ports.forEndpoints(svc)}
		for i, b := range same {
			list := &subset.NotReadyAddresses
			if b.ready {
				list = &subset.Addresses
				if *list == nil { // most pods are ready
					*list = make([]corev1.EndpointAddress, 0, len(same)-i)
				}
			}
			*list = append(*list, *b.address)
		}
		all = append(all, subset)
	}
	if len(all) == 1 { // the usual case; repacking takes a millisecond per hundred addresses
		return kubeendpoints.SortSubsets(all)
	}
	return kubeendpoints.RepackSubsets(all)
}

// splitByPorts returns the included backends in lists that have the same target ports. There is usually one list.
func splitByPorts(backends []*backend, include func(*backend) bool) (lists [][]*backend) {
	differs := func(b *backend) bool { return !include(b) || !slices.Equal(b.ports, backends[0].ports) }
	if len(backends) > 0 && !slices.ContainsFunc(backends, differs) {
		return [][]*backend{backends}
	}
	for _, b := range backends {
		if !include(b) {
			continue
		}
		i := slices.IndexFunc(lists, func(list []*backend) bool { return slices.Equal(list[0].ports, b.ports) })
		if i < 0 {
			lists = append(lists, []*backend{b})
		} else {
			lists[i] = append(lists[i], b)
		}
	}
	return lists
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
	endpoints []*discoveryv1.Endpoint
}

// groups returns the endpoints of a Service with a selector, including those of terminating pods.
// A family without endpoints has one empty group.
func groups(svc *corev1.Service, backends []*backend) map[groupKey]*group {
	all := map[groupKey]*group{}
	for i, f := range clusternet.ServiceFamilies(svc) {
		lists := splitByPorts(backends, func(b *backend) bool { return b.endpoints[i] != nil })
		for _, same := range lists {
			endpoints := make([]*discoveryv1.Endpoint, len(same))
			for j, b := range same {
				endpoints[j] = b.endpoints[i]
			}
			addToGroup(all, f, slicePorts(same[0].ports.forEndpoints(svc)), endpoints...)
		}
		if len(lists) == 0 {
			addToGroup(all, f, []discoveryv1.EndpointPort{})
		}
	}
	return all
}

func endpointConditions(svc *corev1.Service, p *corev1.Pod) discoveryv1.EndpointConditions {
	serving := endpointsutil.IsPodReady(p)
	terminating := p.DeletionTimestamp != nil
	ready := svc.Spec.PublishNotReadyAddresses || serving && !terminating
	return discoveryv1.EndpointConditions{Ready: &ready, Serving: &serving, Terminating: &terminating}
}

func addToGroup(all map[groupKey]*group, f clusternet.Family, ports []discoveryv1.EndpointPort, endpoints ...*discoveryv1.Endpoint) {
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
		ports := slicePorts(subset.Ports)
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
				addToGroup(all, family, ports, &one)
			}
		}
		add(subset.NotReadyAddresses, false)
		add(subset.Addresses, true)
	}
	return all
}
