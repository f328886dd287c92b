package graph

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const endpointSlices = "endpointslices.discovery.k8s.io"

// Endpoint is the destination of a connection after Service translation.
type Endpoint struct {
	Pod      *corev1.Pod // nil if the endpoint is not a pod that the user can read
	Address  string
	Port     int32
	Protocol corev1.Protocol
	Node     string
}

// Family returns the IP family of the address; IPv4 if there is none.
func (e Endpoint) Family() clusternet.Family {
	if strings.Contains(e.Address, ":") {
		return clusternet.IPv6
	}
	return clusternet.IPv4
}

// String implements [fmt.Stringer].
func (e Endpoint) String() string {
	if e.Pod != nil {
		return fmt.Sprintf("%s port %d of pod %s", e.Protocol, e.Port, e.Pod.Name)
	}
	return fmt.Sprintf("%s port %d of %s", e.Protocol, e.Port, e.Address)
}

// Endpoints is [EndpointsOf] for the Service's primary family.
func Endpoints(v view.View, svc *corev1.Service, port *corev1.ServicePort) []Endpoint {
	return EndpointsOf(v, clusternet.ServiceFamilies(svc)[0], svc, port)
}

// EndpointsOf returns the endpoints that the Service rules of a family use for a port, sorted by address.
func EndpointsOf(v view.View, f clusternet.Family, svc *corev1.Service, port *corev1.ServicePort) (all []Endpoint) {
	records := v.Snapshot().Index(api.OwnedBy(svc.UID), endpointSlices)
	if len(svc.Spec.Selector) == 0 {
		records = slicesByService(v, svc.Namespace)[svc.Name]
	}
	for _, slice := range journal.MustDecodeAll[*discoveryv1.EndpointSlice](records) {
		belongsToService := slice.Namespace == svc.Namespace && slice.Labels[discoveryv1.LabelServiceName] == svc.Name
		if !belongsToService || (slice.AddressType == discoveryv1.AddressTypeIPv6) != (f == clusternet.IPv6) {
			continue
		}
		number := port.Port // a headless Service translates nothing
		if svc.Spec.ClusterIP != corev1.ClusterIPNone {
			i := slices.IndexFunc(slice.Ports, func(p discoveryv1.EndpointPort) bool { return ptr.Deref(p.Name, "") == port.Name && p.Port != nil })
			if i < 0 {
				continue
			}
			number = *slice.Ports[i].Port
		}
		for _, e := range slice.Endpoints {
			if len(e.Addresses) == 0 || !ptr.Deref(e.Conditions.Ready, true) {
				continue
			}
			one := Endpoint{Address: e.Addresses[0], Port: number, Protocol: port.Protocol, Node: ptr.Deref(e.NodeName, "")}
			if ref := e.TargetRef; ref != nil && ref.Kind == "Pod" {
				// Only in the Service's namespace: users write EndpointSlices, and can name any pod in them.
				if p := view.Named[*corev1.Pod](v.Optional(), svc.Namespace, ref.Name); p != nil && f.PodIP(&p.Status).String() == one.Address {
					one.Pod = p
				}
			}
			all = append(all, one)
		}
	}
	slices.SortFunc(all, func(a, b Endpoint) int { return strings.Compare(a.Address, b.Address) })
	return all
}

// slicesByService groups the EndpointSlices of a namespace by the name of their Service, once per request.
func slicesByService(v view.View, namespace string) map[string][]*journal.Record {
	type slicesKey struct{ namespace string }
	return view.Once(v, slicesKey{namespace}, func() map[string][]*journal.Record {
		byService := map[string][]*journal.Record{}
		for _, record := range v.Public().List(endpointSlices, namespace) {
			name := journal.MustDecode[*discoveryv1.EndpointSlice](record).Labels[discoveryv1.LabelServiceName]
			byService[name] = append(byService[name], record)
		}
		return byService
	})
}

// EndpointPods returns the pods in the EndpointSlices that svc owns, even if they are not ready.
func EndpointPods(v view.View, svc *corev1.Service) (pods []*corev1.Pod) {
	records := v.Snapshot().Index(api.OwnedBy(svc.UID), endpointSlices)
	for _, slice := range journal.MustDecodeAll[*discoveryv1.EndpointSlice](records) {
		for _, e := range slice.Endpoints {
			if e.TargetRef == nil || slice.Namespace != svc.Namespace {
				continue
			}
			if p := view.Named[*corev1.Pod](v.Optional(), svc.Namespace, e.TargetRef.Name); p != nil {
				pods = append(pods, p)
			}
		}
	}
	return pods
}

// SelectsPod reports whether the selector of svc matches a pod, or the pods of a workload.
func SelectsPod(svc *corev1.Service, o api.Object) bool {
	selector := labels.ValidatedSetSelector(svc.Spec.Selector)
	return svc.Namespace == o.GetNamespace() && !selector.Empty() && selector.Matches(labels.Set(PodLabels(o)))
}

// Services returns the Services that select p.
func Services(v view.View, p *corev1.Pod) (all []*corev1.Service) {
	for _, record := range v.Snapshot().Selecting(p.Namespace, p.Labels) {
		if svc := view.Get[*corev1.Service](v.Optional(), record.Key); svc != nil && SelectsPod(svc, p) {
			all = append(all, svc)
		}
	}
	return all
}

// SelectedWorkloads returns the top-level workloads whose pods svc selects, even if they have none now.
func SelectedWorkloads(v view.View, svc *corev1.Service) []api.Object {
	return slices.DeleteFunc(selected(v.Optional(), svc, Workloads...), HasWorkload)
}

func selected(v view.View, svc *corev1.Service, resources ...string) (all []api.Object) {
	for _, resource := range resources {
		for _, o := range view.All[api.Object](v, resource, svc.Namespace) {
			if SelectsPod(svc, o) {
				all = append(all, o)
			}
		}
	}
	return all
}
