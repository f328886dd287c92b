package scheduler

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/internal/deviceallocation"
	"github.com/troupe-sh/troupe/internal/deviceclaims"
	"github.com/troupe-sh/troupe/messages"
)

// explainClaims returns why a pod's ResourceClaims keep it from every node, or nil.
func (d *podDevices) explainClaims() *messages.Reason {
	if d == nil {
		return nil
	}
	stuck := why.Stuck(catalog.Unschedulable, "is Pending: %s", d.blocked)
	switch {
	case d.missing.Resource == deviceclaims.Classes:
		return why.As(catalog.NoDeviceClass, stuck)
	case d.missing != api.Key{}:
		return why.As(catalog.MissingObject, why.Relate(stuck, d.missing))
	case d.blocked != "":
		return stuck
	case d.awaited != "":
		return why.Waiting(catalog.ResourceClaimPending, "is Pending: its ResourceClaim has not been created from the template %s yet", d.awaited)
	}
	return nil
}

// refine finds the cause of the failure noDevices, by repeating the search with fewer obstacles.
func (d *podDevices) refine(failure filterFailure, node *corev1.Node) filterFailure {
	if failure.kind != noDevices || d.blocked != "" {
		return failure
	}
	if d.ifUnused == nil {
		unused := d.state.inventory().WithoutClaims()
		d.ifUnused, d.ifUntainted = deviceallocation.New(unused), deviceallocation.New(unused.WithoutTaints())
	}
	fits := func(a *deviceallocation.Allocator) bool {
		allocations, _ := a.Allocate(node, d.unallocated) // after an error, the cause stays unknown
		return len(allocations) > 0
	}
	switch {
	case fits(d.ifUnused):
		failure.kind = devicesInUse
	case fits(d.ifUntainted):
		failure.kind = devicesTainted
	}
	return failure
}
