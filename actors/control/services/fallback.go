package services

//lint:file-ignore SA1019 Endpoints are deprecated, but clients still read them

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	endpointsutil "k8s.io/endpointslice/util"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// NewFallback returns the constructor of the decider that runs while a Service's actor is suspended. It
// updates readiness in the existing EndpointSlices and Endpoints, and removes the pods that are gone. It
// ignores the selector and the ports, so that it is unlikely to fail for the same cause.
func NewFallback(hub *journal.Hub, key api.Key) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return fallback{hub, key} }
}

type fallback struct {
	hub *journal.Hub
	key api.Key
}

// Decide implements [reconcile.Decider].
func (f fallback) Decide(time.Time) (d reconcile.Decision) {
	svc := journal.MustLookup[*corev1.Service](f.hub, f.key)
	if svc == nil {
		return d
	}
	d.Changes = f.correctEndpoints(svc)
	for _, old := range ownedSlices(f.hub, svc.Namespace, svc.UID, sliceController) {
		updated := new(*old)
		updated.Endpoints = []discoveryv1.Endpoint{}
		for _, e := range old.Endpoints {
			if p := f.livePod(e.TargetRef, e.Addresses...); p != nil {
				e.Conditions = endpointConditions(svc, p)
				updated.Endpoints = append(updated.Endpoints, e)
			}
		}
		if !api.Same(old, updated) && len(d.Changes) < commitMax {
			updated.Generation++
			d.Changes = append(d.Changes, command.Replace(old, updated))
		}
	}
	return d
}

// correctEndpoints updates the Endpoints object, unless the user maintains it.
func (f fallback) correctEndpoints(svc *corev1.Service) []command.Change {
	old := journal.MustGet[*corev1.Endpoints](f.hub, svc.Namespace, svc.Name)
	if old == nil || len(svc.Spec.Selector) == 0 || old.Labels[endpointsManagedBy] != endpointsController {
		return nil
	}
	updated := new(*old)
	updated.Subsets = nil
	for _, subset := range old.Subsets {
		kept := corev1.EndpointSubset{Ports: subset.Ports}
		for _, a := range slices.Concat(subset.Addresses, subset.NotReadyAddresses) {
			if p := f.livePod(a.TargetRef, a.IP); p != nil && endpointsutil.ShouldPodBeInEndpoints(p, svc.Spec.PublishNotReadyAddresses) {
				addAddress(&kept, a, svc, p)
			}
		}
		if len(kept.Addresses)+len(kept.NotReadyAddresses) > 0 {
			updated.Subsets = append(updated.Subsets, kept)
		}
	}
	if api.Same(old, updated) {
		return nil
	}
	return []command.Change{command.Replace(old, updated)}
}

// addAddress adds the address of p to a subset, as ready or not ready.
func addAddress(to *corev1.EndpointSubset, address corev1.EndpointAddress, svc *corev1.Service, p *corev1.Pod) {
	if svc.Spec.PublishNotReadyAddresses || endpointsutil.IsPodReady(p) {
		to.Addresses = append(to.Addresses, address)
	} else {
		to.NotReadyAddresses = append(to.NotReadyAddresses, address)
	}
}

// livePod returns the pod of an endpoint, or a copy that is not ready if its node is unreachable. It returns nil
// if the pod has finished, no longer has the endpoint's address, or it or its node was deleted.
func (f fallback) livePod(ref *corev1.ObjectReference, addresses ...string) *corev1.Pod {
	if ref == nil {
		return nil
	}
	hub := f.hub.Snapshot()
	p := journal.MustGet[*corev1.Pod](f.hub, f.key.Namespace, ref.Name)
	deleted := p == nil || p.UID != ref.UID
	if deleted {
		return nil
	}
	if !slices.Contains(addresses, podIP(clusternet.IPv4, p)) && !slices.Contains(addresses, podIP(clusternet.IPv6, p)) {
		return nil
	}
	return effectivePod(p, readNodeFacts(hub, p.Spec.NodeName))
}
