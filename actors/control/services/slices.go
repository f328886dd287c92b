package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	endpointsutil "k8s.io/endpointslice/util"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/composelabels"
)

// sliceMax is how many endpoints a slice has at most, as in Kubernetes.
const sliceMax = 100

// newSlice returns an empty EndpointSlice for a Service with a selector.
func newSlice(svc *corev1.Service) *discoveryv1.EndpointSlice {
	s := emptySlice(svc, sliceController)
	s.OwnerReferences = ownerReferences(svc)
	inheritLabels(s, svc.Labels)
	if headless(svc) {
		s.Labels[corev1.IsHeadlessService] = ""
	}
	return s
}

// blankSlices returns the constructor of the EndpointSlices for a Service with a selector.
func (s *state) blankSlices(svc *corev1.Service) func() *discoveryv1.EndpointSlice {
	isPublished := composelabels.IsManaged(svc) && svc.Spec.Type == corev1.ServiceTypeLoadBalancer
	servesLocalhost := isPublished && slices.ContainsFunc(s.pods(svc), hasLoopbackPort)
	return func() *discoveryv1.EndpointSlice {
		slice := newSlice(svc)
		if servesLocalhost {
			slice.Labels[composelabels.Localhost] = "true"
		}
		return slice
	}
}

func hasLoopbackPort(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Containers[0].Ports, func(p corev1.ContainerPort) bool { return p.HostPort != 0 && p.HostIP == "127.0.0.1" })
}

// mirrorSlice returns an empty EndpointSlice for user-managed Endpoints, which own it.
func mirrorSlice(svc *corev1.Service, e *corev1.Endpoints) *discoveryv1.EndpointSlice {
	s := emptySlice(svc, mirrorController)
	s.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(e, corev1.SchemeGroupVersion.WithKind("Endpoints"))}
	inheritLabels(s, e.Labels)
	return s
}

func emptySlice(svc *corev1.Service, managedBy string) *discoveryv1.EndpointSlice {
	return &discoveryv1.EndpointSlice{
		TypeMeta: metav1.TypeMeta{APIVersion: discoveryv1.SchemeGroupVersion.String(), Kind: "EndpointSlice"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: svc.Namespace, GenerateName: svc.Name + "-", Generation: 1,
			Labels: map[string]string{discoveryv1.LabelServiceName: svc.Name, discoveryv1.LabelManagedBy: managedBy},
		},
		Endpoints: []discoveryv1.Endpoint{},
	}
}

var controllerLabels = []string{corev1.IsHeadlessService, endpointsManagedBy, composelabels.Localhost}

// inheritLabels copies the owner's labels to s, except those that the controller manages.
func inheritLabels(s *discoveryv1.EndpointSlice, ownerLabels map[string]string) {
	for k, v := range ownerLabels {
		if _, own := s.Labels[k]; !own && !slices.Contains(controllerLabels, k) {
			s.Labels[k] = v
		}
	}
}

// reconcileSlices distributes the desired endpoints over EndpointSlices. An existing endpoint stays in its slice.
// New endpoints go to slices that change anyway, then to slices with free capacity, then to new slices. Empty
// slices are deleted, except for a placeholder that distinguishes a Service without endpoints from one that has
// not been reconciled.
func reconcileSlices(have []*discoveryv1.EndpointSlice, want map[groupKey]*group, blank func() *discoveryv1.EndpointSlice) (changes []command.Change) {
	if len(want) == 0 {
		want = map[groupKey]*group{}
		addToGroup(want, clusternet.IPv4, []discoveryv1.EndpointPort{})
	}
	slicesByGroup := map[groupKey][]*discoveryv1.EndpointSlice{}
	var ports endpointsutil.PortMapKey
	for i, s := range have {
		if i == 0 || !reflect.DeepEqual(&s.Ports, &have[i-1].Ports) { // hashing costs far more than comparing
			ports = endpointsutil.NewPortMapKey(slices.Clone(s.Ports)) // NewPortMapKey sorts its argument
		}
		key := groupKey{s.AddressType, ports}
		if want[key] == nil {
			changes = append(changes, deleteSlices([]*discoveryv1.EndpointSlice{s})...)
			continue
		}
		slicesByGroup[key] = append(slicesByGroup[key], s)
	}
	order := func(a, b groupKey) int { return cmp.Or(cmp.Compare(a.family, b.family), cmp.Compare(a.ports, b.ports)) }
	for _, key := range slices.SortedFunc(maps.Keys(want), order) {
		changes = append(changes, reconcileGroup(slicesByGroup[key], want[key], blank)...)
	}
	return changes
}

// endpointSets holds empty maps for reconcileGroup, so that a change allocates no set of all endpoints.
var endpointSets = sync.Pool{New: func() any { return endpointSet{} }}

type endpointSet map[endpointID]*discoveryv1.Endpoint

// reconcileGroup does the work of reconcileSlices for one group.
func reconcileGroup(have []*discoveryv1.EndpointSlice, want *group, blank func() *discoveryv1.EndpointSlice) (changes []command.Change) {
	unplaced := endpointSets.Get().(endpointSet)
	defer func() {
		clear(unplaced)
		endpointSets.Put(unplaced)
	}()
	for _, e := range want.endpoints {
		unplaced[identity(e)] = e
	}
	slices.SortFunc(have, func(a, b *discoveryv1.EndpointSlice) int { return cmp.Compare(a.Name, b.Name) })
	// Keep each endpoint that is still desired in its slice. Only a slice that changes is copied.
	template := blank()
	updated := slices.Clone(have)
	edit := func(i int, endpoints []discoveryv1.Endpoint) {
		updated[i] = new(*have[i])
		updated[i].Labels, updated[i].OwnerReferences = maps.Clone(template.Labels), slices.Clone(template.OwnerReferences)
		updated[i].Endpoints = endpoints
	}
	remaining := make([]*discoveryv1.Endpoint, 0, min(len(want.endpoints), sliceMax))
	for i, old := range have {
		remaining = remaining[:0]
		for j := range old.Endpoints {
			id := identity(&old.Endpoints[j])
			if desired, ok := unplaced[id]; ok && len(remaining) < sliceMax {
				remaining = append(remaining, desired)
				delete(unplaced, id)
			}
		}
		sameMetadata := maps.Equal(old.Labels, template.Labels) && reflect.DeepEqual(&old.OwnerReferences, &template.OwnerReferences)
		sameEndpoints := slices.EqualFunc(old.Endpoints, remaining, func(a discoveryv1.Endpoint, b *discoveryv1.Endpoint) bool { return equalEndpoints(a, *b) })
		if !sameMetadata || !sameEndpoints {
			edit(i, copyEndpoints(remaining))
		}
	}
	var fresh []discoveryv1.Endpoint
	for _, e := range want.endpoints {
		if _, ok := unplaced[identity(e)]; ok {
			fresh = append(fresh, *e)
			delete(unplaced, identity(e)) // skips duplicates
		}
	}
	// Add new endpoints first to the slices that change anyway, then to the others.
	for _, wantChanged := range []bool{true, false} {
		for i, old := range have {
			changed := updated[i] != old
			n := min(len(fresh), sliceMax-len(updated[i].Endpoints))
			if changed == wantChanged && n > 0 {
				edit(i, slices.Concat(updated[i].Endpoints, fresh[:n]))
				fresh = fresh[n:]
			}
		}
	}
	// Write the changed slices and delete the empty ones. A group without endpoints keeps one as a placeholder.
	kept := 0
	for i, old := range have {
		switch {
		case len(updated[i].Endpoints) == 0 && (len(want.endpoints) > 0 || kept > 0):
			changes = append(changes, deleteSlices([]*discoveryv1.EndpointSlice{old})...)
			continue
		case updated[i] != old:
			updated[i].Generation++
			changes = append(changes, command.Replace(old, updated[i]))
		}
		kept++
	}
	for len(fresh) > 0 || kept == 0 {
		s := blank()
		n := min(len(fresh), sliceMax)
		s.AddressType = want.family
		s.Ports = want.ports
		s.Endpoints = append(s.Endpoints, fresh[:n]...)
		fresh = fresh[n:]
		changes = append(changes, command.Change{Op: command.Create, Key: api.Key{Resource: endpointSlices, Namespace: s.Namespace}, Object: s})
		kept++
	}
	return changes
}

func copyEndpoints(from []*discoveryv1.Endpoint) []discoveryv1.Endpoint {
	copies := make([]discoveryv1.Endpoint, len(from))
	for i, e := range from {
		copies[i] = *e
	}
	return copies
}

// endpointID identifies an endpoint regardless of its conditions.
type endpointID struct {
	addresses string
	target    types.UID
}

func identity(e *discoveryv1.Endpoint) endpointID {
	id := endpointID{addresses: strings.Join(e.Addresses, ",")}
	if e.TargetRef != nil {
		id.target = e.TargetRef.UID
	}
	return id
}

// equalEndpoints compares all fields, without the allocations of encoding or reflection.
func equalEndpoints(a, b discoveryv1.Endpoint) bool {
	hintsA, hintsB := ptr.Deref(a.Hints, discoveryv1.EndpointHints{}), ptr.Deref(b.Hints, discoveryv1.EndpointHints{})
	return slices.Equal(a.Addresses, b.Addresses) &&
		ptr.Equal(a.Conditions.Ready, b.Conditions.Ready) &&
		ptr.Equal(a.Conditions.Serving, b.Conditions.Serving) &&
		ptr.Equal(a.Conditions.Terminating, b.Conditions.Terminating) &&
		ptr.Equal(a.Hostname, b.Hostname) &&
		ptr.Equal(a.TargetRef, b.TargetRef) &&
		maps.Equal(a.DeprecatedTopology, b.DeprecatedTopology) &&
		ptr.Equal(a.NodeName, b.NodeName) &&
		ptr.Equal(a.Zone, b.Zone) &&
		slices.Equal(hintsA.ForZones, hintsB.ForZones) &&
		slices.Equal(hintsA.ForNodes, hintsB.ForNodes)
}
