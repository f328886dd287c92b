package services

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// NewFallback returns the constructor of the decider that runs while a Service's actor is suspended. It
// updates the conditions in the existing EndpointSlices, and removes the endpoints whose pods are gone. It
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
	svc, ok := reconcile.Lookup(f.hub)(f.key).(*corev1.Service)
	if !ok {
		return d
	}
	for _, old := range ownedSlices(f.hub, svc.Namespace, svc.UID, bySlices) {
		updated := new(*old)
		updated.Endpoints = []discoveryv1.Endpoint{}
		for _, e := range old.Endpoints {
			if p := f.livePod(e.TargetRef); p != nil {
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

// livePod returns the pod of an endpoint, or nil if the pod has finished, or it or its node was deleted.
func (f fallback) livePod(ref *corev1.ObjectReference) *corev1.Pod {
	if ref == nil {
		return nil
	}
	hub := f.hub.Snapshot()
	p, ok := reconcile.Lookup(f.hub)(api.Key{Resource: "pods", Namespace: f.key.Namespace, Name: ref.Name}).(*corev1.Pod)
	if !ok || p.UID != ref.UID || api.Ended(p.Status.Phase) || lost(hub, p.Spec.NodeName) {
		return nil
	}
	return withNodeReachability(hub, p)
}
