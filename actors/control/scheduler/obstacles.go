package scheduler

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	cloudapi "k8s.io/cloud-provider/api"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/messages"
)

// Nodes reject a pod for different reasons. This file selects the one that the next step of `troupe why` addresses.

// byCloseness orders obstacles by how close their node is to running the pod, the closest last. The empty
// variant stands for the obstacles of other provisioners' volumes, which get no next step.
var byCloseness = []catalog.Variant{
	catalog.SelectorMismatch, catalog.VolumeElsewhere, "", catalog.DeviceElsewhere, catalog.NoDevice,
	catalog.TooLarge, catalog.Tainted, catalog.NoStorage, catalog.Cordoned, catalog.NodesUnavailable, catalog.AwaitsCloud,
	catalog.PodLimit, catalog.Insufficient, catalog.TopologySpread, catalog.PodAffinity,
	catalog.AntiAffinity, catalog.HostPortInUse, catalog.ClaimInUse, catalog.DeviceTainted, catalog.DeviceInUse,
}

// withObstacle sets the details of r from the node that is closest to running the pod.
func (s *state) withObstacle(cycle *cycleState, r *messages.Reason) *messages.Reason {
	var all []filterFailure
	for _, ni := range s.sortedNodes {
		if ni.node != nil && !witness.Is(ni.node) {
			for _, failure := range s.obstaclesOn(ni, cycle) {
				all = append(all, cycle.devices.refine(failure, ni.node))
			}
		}
	}
	if len(all) == 0 {
		return r
	}
	closest := slices.MaxFunc(all, func(a, b filterFailure) int {
		return slices.Index(byCloseness, a.variant()) - slices.Index(byCloseness, b.variant())
	})
	if claim := closest.localClaim(); claim != "" {
		why.Relate(r, api.Key{Resource: api.Claims, Namespace: cycle.pod.Namespace, Name: claim})
	}
	return why.As(closest.variant(), r)
}

// obstaclesOn is like filter, but begins with the permanent obstacles: no other matters on a node that the pod can never use.
func (s *state) obstaclesOn(ni *nodeInfo, cycle *cycleState) []filterFailure {
	if ok, err := cycle.nodeAffinity.Match(ni.node); err != nil || !ok {
		return []filterFailure{{kind: nodeAffinityMismatch}}
	}
	if failures := cycle.volumes.filterBinding(ni); len(failures) > 0 && failures[0].volume != nil {
		return failures
	}
	allocatable := ni.node.Status.Allocatable // empty until the node first reports
	for _, lack := range ni.used.Lacks(cycle.demand, allocatable) {
		if len(allocatable) > 0 && lack.Requested > lack.Capacity {
			return []filterFailure{{kind: insufficientResource, lack: lack}}
		}
	}
	return s.filterWithNominated(ni, cycle)
}

// localClaim returns the PVC whose built-in volume is on another node, or "" for any other failure.
func (failure filterFailure) localClaim() string {
	if v := failure.volume; v != nil && persistent.Ours(v) && v.Spec.ClaimRef != nil {
		return v.Spec.ClaimRef.Name
	}
	return ""
}

var variantOfKind = map[failureKind]catalog.Variant{
	nodeCordoned:                 catalog.Cordoned,
	untoleratedTaint:             catalog.Tainted,
	nodeAffinityMismatch:         catalog.SelectorMismatch,
	missingTopologyLabel:         catalog.TopologySpread,
	podAffinityMismatch:          catalog.PodAffinity,
	insufficientStorage:          catalog.NoStorage,
	hostPortConflict:             catalog.HostPortInUse,
	insufficientResource:         catalog.Insufficient,
	maxSkewExceeded:              catalog.TopologySpread,
	podAntiAffinityConflict:      catalog.AntiAffinity,
	existingAntiAffinityConflict: catalog.AntiAffinity,
	readWriteOncePodConflict:     catalog.ClaimInUse,
	claimNodeConflict:            catalog.DeviceElsewhere,
	noDevices:                    catalog.NoDevice,
	devicesInUse:                 catalog.DeviceInUse,
	devicesTainted:               catalog.DeviceTainted,
}

func (failure filterFailure) variant() catalog.Variant {
	const conditionTaints = "node.kubernetes.io/"
	switch taint := failure.taint; {
	case taint != nil && taint.Key == cloudapi.TaintExternalCloudProvider:
		return catalog.AwaitsCloud
	case taint != nil && strings.HasPrefix(taint.Key, conditionTaints):
		return catalog.NodesUnavailable
	case failure.localClaim() != "":
		return catalog.VolumeElsewhere
	case failure.lack.Name == corev1.ResourcePods:
		return catalog.PodLimit
	case failure.lack.Requested > failure.lack.Capacity:
		return catalog.TooLarge
	}
	return variantOfKind[failure.kind]
}
