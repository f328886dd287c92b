package services

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This file lets an external load balancer controller, such as MetalLB, replace the built-in one.
//
// Both write status.loadBalancer, and managedFields show whose addresses it holds. An external controller writes
// through the API server, which records it as a field manager ([api.OwnsBalancerStatus]). The built-in load balancer
// bypasses the API server, so it never has such an entry.

// statusChange writes a load balancer status, unless another controller has changed svc meanwhile.
func statusChange(svc *corev1.Service, status corev1.LoadBalancerStatus) command.Change {
	after := svc.DeepCopy()
	after.Status.LoadBalancer = status
	if slices.ContainsFunc(svc.ManagedFields, api.OwnsBalancerStatus) {
		// An external controller wrote an earlier status. Its entry would make the new addresses look like its own.
		// The entry is in the metadata, so removing it takes a write of the whole Service.
		after.ManagedFields = slices.DeleteFunc(after.ManagedFields, api.OwnsBalancerStatus)
		return command.Replace(svc, after)
	}
	return command.Change{Op: command.Status, Key: api.KeyOf(svc), Object: after, UID: svc.UID, Version: api.VersionOf(svc)}
}

// statusWithoutBuiltIn returns the status of svc without the addresses that the built-in load balancer wrote
// before it was turned off. The caller has ruled out that managedFields attribute the addresses to another
// controller. If svc has no managedFields at all, the built-in addresses are recognized by their values: a
// floating address from the pool, or a node's address with a list of ports.
func (s *state) statusWithoutBuiltIn(svc *corev1.Service) (status corev1.LoadBalancerStatus) {
	if len(svc.ManagedFields) > 0 {
		return status // no field manager wrote the addresses, so they are the built-in ones
	}
	pool := floating.Read(s.hub).Pool
	var nodes []string
	for _, node := range journal.MustList[*corev1.Node](s.hub, "") {
		nodes = append(nodes, ingressapi.BalancerAddresses(node)...)
	}
	for _, i := range svc.Status.LoadBalancer.Ingress {
		address, _ := netip.ParseAddr(i.IP) // no pool contains the zero Addr
		builtIn := pool.Contains(address) || len(i.Ports) > 0 && slices.Contains(nodes, i.IP)
		if !builtIn {
			status.Ingress = append(status.Ingress, i)
		}
	}
	return status
}

// explainBalancer extends r, what "troupe why" reports about the Service's backends, with who provides its address.
// If no controller has provided one yet, that is reported only when the backends are healthy (DONE).
func (s *state) explainBalancer(svc *corev1.Service, r *messages.Reason) *messages.Reason {
	if manager, ok := api.ExternalBalancer(svc); ok {
		why.Append(r, "; its address was set by %s", manager)
		return r
	}
	if !s.config.NoLoadBalancer {
		return s.explainAddress(svc, r)
	}
	if api.WantsBuiltInBalancer(svc) && len(svc.Status.LoadBalancer.Ingress) == 0 && r.State == messages.ReasonState_REASON_STATE_DONE {
		return why.Waiting(catalog.AddressPending, "is waiting for another controller to set its address: the built-in load balancer is turned off")
	}
	return r
}
