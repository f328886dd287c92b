package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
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

// sameEndpointsObject is [api.Same], but does not encode the addresses.
func sameEndpointsObject(a, b *corev1.Endpoints) bool {
	restOfA, restOfB := *a, *b
	restOfA.Subsets, restOfB.Subsets = nil, nil
	return slices.EqualFunc(a.Subsets, b.Subsets, equalSubsets) && api.Same(&restOfA, &restOfB)
}

func equalSubsets(a, b corev1.EndpointSubset) bool {
	return slices.EqualFunc(a.Addresses, b.Addresses, equalAddresses) &&
		slices.EqualFunc(a.NotReadyAddresses, b.NotReadyAddresses, equalAddresses) &&
		equality.Semantic.DeepEqual(a.Ports, b.Ports)
}

func equalAddresses(a, b corev1.EndpointAddress) bool {
	sameAddress := a.IP == b.IP && a.Hostname == b.Hostname
	samePod := ptr.Equal(a.NodeName, b.NodeName) && ptr.Equal(a.TargetRef, b.TargetRef)
	return sameAddress && samePod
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
	listed := func(b *backend) bool { return b.address != nil }
	address := func(b *backend) corev1.EndpointAddress { return *b.address }
	for _, ports := range distinctPorts(backends, listed) {
		inSubset := func(b *backend) bool { return listed(b) && slices.Equal(b.ports, ports) }
		all = append(all, corev1.EndpointSubset{
			Ports:             ports.forEndpoints(svc),
			Addresses:         collect(backends, func(b *backend) bool { return b.ready && inSubset(b) }, address),
			NotReadyAddresses: collect(backends, func(b *backend) bool { return !b.ready && inSubset(b) }, address),
		})
	}
	if len(all) == 1 { // the usual case; repacking takes a millisecond per hundred addresses
		return kubeendpoints.SortSubsets(all)
	}
	return kubeendpoints.RepackSubsets(all)
}

// distinctPorts returns the different target ports of the included backends. Usually, all have the same.
func distinctPorts(backends []*backend, include func(*backend) bool) (all []targetPorts) {
	for _, b := range backends {
		if include(b) && !slices.ContainsFunc(all, func(ports targetPorts) bool { return slices.Equal(ports, b.ports) }) {
			all = append(all, b.ports)
		}
	}
	return all
}

// collect returns the entry of each included backend, in one allocation.
func collect[T any](backends []*backend, include func(*backend) bool, entry func(*backend) T) []T {
	count := 0
	for _, b := range backends {
		if include(b) {
			count++
		}
	}
	if count == 0 {
		return nil
	}
	entries := make([]T, 0, count)
	for _, b := range backends {
		if include(b) {
			entries = append(entries, entry(b))
		}
	}
	return entries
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
		listed := func(b *backend) bool { return b.endpoints[i] != nil }
		for _, ports := range distinctPorts(backends, listed) {
			inGroup := func(b *backend) bool { return listed(b) && slices.Equal(b.ports, ports) }
			endpoints := collect(backends, inGroup, func(b *backend) *discoveryv1.Endpoint { return b.endpoints[i] })
			addToGroup(all, f, slicePorts(ports.forEndpoints(svc)), endpoints...)
		}
		if !slices.ContainsFunc(backends, listed) {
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

// addToGroup adds endpoints to the group for a family and ports. It takes ownership of the list.
func addToGroup(all map[groupKey]*group, f clusternet.Family, ports []discoveryv1.EndpointPort, endpoints ...*discoveryv1.Endpoint) {
	key := groupKey{f.AddressType(), endpointsutil.NewPortMapKey(ports)}
	if all[key] == nil {
		all[key] = &group{family: key.family, ports: ports, endpoints: endpoints}
		return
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
