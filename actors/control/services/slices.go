package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	endpointsutil "k8s.io/endpointslice/util"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
)

// sliceMax is how many endpoints a slice has at most, as in Kubernetes.
const sliceMax = 100

// newSlice returns an empty EndpointSlice for a Service with a selector.
func newSlice(svc *corev1.Service) *discoveryv1.EndpointSlice {
	s := blank(svc, bySlices)
	s.OwnerReferences = ownerReferences(svc)
	inheritLabels(s, svc.Labels)
	if headless(svc) {
		s.Labels[corev1.IsHeadlessService] = ""
	}
	return s
}

// mirrorSlice returns an empty EndpointSlice for user-managed Endpoints, which own it.
func mirrorSlice(svc *corev1.Service, e *corev1.Endpoints) *discoveryv1.EndpointSlice {
	s := blank(svc, byMirror)
	s.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(e, corev1.SchemeGroupVersion.WithKind("Endpoints"))}
	inheritLabels(s, e.Labels)
	return s
}

func blank(svc *corev1.Service, managedBy string) *discoveryv1.EndpointSlice {
	return &discoveryv1.EndpointSlice{
		TypeMeta: metav1.TypeMeta{APIVersion: discoveryv1.SchemeGroupVersion.String(), Kind: "EndpointSlice"},
		ObjectMeta: metav1.ObjectMeta{
			Namespace: svc.Namespace, GenerateName: svc.Name + "-", Generation: 1,
			Labels: map[string]string{discoveryv1.LabelServiceName: svc.Name, discoveryv1.LabelManagedBy: managedBy},
		},
		Endpoints: []discoveryv1.Endpoint{},
	}
}

// inheritLabels copies the owner's labels to s, except those that the controller manages.
func inheritLabels(s *discoveryv1.EndpointSlice, of map[string]string) {
	for k, v := range of {
		if _, own := s.Labels[k]; !own && k != corev1.IsHeadlessService && k != endpointsManagedBy {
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
		add(want, clusternet.IPv4, []discoveryv1.EndpointPort{})
	}
	of := map[groupKey][]*discoveryv1.EndpointSlice{}
	for _, s := range have {
		key := groupKey{s.AddressType, endpointsutil.NewPortMapKey(slices.Clone(s.Ports))} // NewPortMapKey sorts its argument
		if want[key] == nil {
			changes = append(changes, remove([]*discoveryv1.EndpointSlice{s})...)
			continue
		}
		of[key] = append(of[key], s)
	}
	order := func(a, b groupKey) int { return cmp.Or(cmp.Compare(a.family, b.family), cmp.Compare(a.ports, b.ports)) }
	for _, key := range slices.SortedFunc(maps.Keys(want), order) {
		changes = append(changes, reconcileGroup(of[key], want[key], blank)...)
	}
	return changes
}

// reconcileGroup does the work of reconcileSlices for one group.
func reconcileGroup(have []*discoveryv1.EndpointSlice, want *group, blank func() *discoveryv1.EndpointSlice) (changes []command.Change) {
	left := make(map[string]discoveryv1.Endpoint, len(want.endpoints))
	for _, e := range want.endpoints {
		left[identity(e)] = e
	}
	slices.SortFunc(have, func(a, b *discoveryv1.EndpointSlice) int { return cmp.Compare(a.Name, b.Name) })
	// Keep each endpoint that is still desired in its slice.
	is := make([]*discoveryv1.EndpointSlice, len(have))
	for i, was := range have {
		is[i] = new(*was)
		is[i].Labels, is[i].OwnerReferences = blank().Labels, blank().OwnerReferences
		is[i].Endpoints = make([]discoveryv1.Endpoint, 0, len(was.Endpoints))
		for _, e := range was.Endpoints {
			if now, ok := left[identity(e)]; ok && len(is[i].Endpoints) < sliceMax {
				is[i].Endpoints = append(is[i].Endpoints, now)
				delete(left, identity(e))
			}
		}
	}
	var fresh []discoveryv1.Endpoint
	for _, e := range want.endpoints {
		if _, ok := left[identity(e)]; ok {
			fresh = append(fresh, e)
			delete(left, identity(e)) // skips duplicates
		}
	}
	// Add new endpoints first to the slices that change anyway, then to the others.
	for _, changed := range []bool{true, false} {
		for i, was := range have {
			if api.Same(was, is[i]) != changed {
				n := min(len(fresh), sliceMax-len(is[i].Endpoints))
				is[i].Endpoints, fresh = append(is[i].Endpoints, fresh[:n]...), fresh[n:]
			}
		}
	}
	// Write the changed slices and delete the empty ones. A group without endpoints keeps one as a placeholder.
	kept := 0
	for i, was := range have {
		switch {
		case len(is[i].Endpoints) == 0 && (len(want.endpoints) > 0 || kept > 0):
			changes = append(changes, remove([]*discoveryv1.EndpointSlice{was})...)
			continue
		case !api.Same(was, is[i]):
			is[i].Generation++
			changes = append(changes, command.Replace(was, is[i]))
		}
		kept++
	}
	for len(fresh) > 0 || kept == 0 {
		s := blank()
		n := min(len(fresh), sliceMax)
		s.AddressType, s.Ports, s.Endpoints, fresh = want.family, want.ports, append(s.Endpoints, fresh[:n]...), fresh[n:]
		changes = append(changes, command.Change{Op: command.Create, Key: api.Key{Resource: endpointSlices, Namespace: s.Namespace}, Object: s})
		kept++
	}
	return changes
}

// identity returns a key for an endpoint that does not depend on its conditions.
func identity(e discoveryv1.Endpoint) string {
	id := strings.Join(e.Addresses, ",")
	if e.TargetRef != nil {
		id += " " + string(e.TargetRef.UID)
	}
	return id
}
