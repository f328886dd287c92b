package scheduler

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/fit"
)

// nodeInfo is a node with its pods and their resource usage.
type nodeInfo struct {
	name     string
	index    int               // unique among the cached nodes; indexes topology.domainOf
	node     *corev1.Node      // nil if the Node does not exist
	used     fit.Used[api.Key] // the requests and host ports of the pods
	pods     map[api.Key]*podInfo
	attached map[string]string // PersistentVolume names by VolumeAttachment name

	// Cached so that filtering and scoring need no map lookups for the common checks.
	allocatable, free coreResources
	nonZero           nonZeroRequests // the sum over pods
	unrestricted      bool            // the node has no taints and is not cordoned
}

// coreResources holds amounts of CPU, memory and pods, in the order of coreResourceNames.
type coreResources [3]int64

// Indexes into coreResources. The first two also index nonZeroRequests.
const (
	coreCPU = iota
	coreMemory
	corePods
)

var coreResourceNames = [...]corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory, corev1.ResourcePods}

// coreRequestsOf returns the core resources that d requests, and whether d requests nothing else.
func coreRequestsOf(d fit.Demand) (requests coreResources, only bool) {
	others := len(d.Requests)
	for i, name := range coreResourceNames {
		if n, requested := d.Requests[name]; requested {
			requests[i] = n
			others--
		}
	}
	return requests, others == 0
}

func (b coreResources) cover(need coreResources) bool {
	return need[coreCPU] <= b[coreCPU] && need[coreMemory] <= b[coreMemory] && need[corePods] <= b[corePods]
}

func (s *state) ensureNodeInfo(name string) *nodeInfo {
	ni := s.nodes[name]
	if ni == nil {
		ni = &nodeInfo{name: name, index: len(s.sortedNodes), used: fit.New[api.Key](), pods: map[api.Key]*podInfo{}}
		if last := len(s.freeIndexes) - 1; last >= 0 {
			ni.index = s.freeIndexes[last]
			s.freeIndexes = s.freeIndexes[:last]
		}
		s.nodes[name] = ni
		i, _ := slices.BinarySearchFunc(s.sortedNodes, name, func(ni *nodeInfo, name string) int { return cmp.Compare(ni.name, name) })
		s.sortedNodes = slices.Insert(s.sortedNodes, i, ni)
	}
	return ni
}

// dropIfUnused removes a deleted node from the cache once no pod or VolumeAttachment refers to it.
func (s *state) dropIfUnused(ni *nodeInfo) {
	if ni.node == nil && len(ni.pods) == 0 && len(ni.attached) == 0 {
		delete(s.nodes, ni.name)
		s.sortedNodes = slices.DeleteFunc(s.sortedNodes, func(other *nodeInfo) bool { return other == ni })
		s.freeIndexes = append(s.freeIndexes, ni.index)
	}
}

// recompute refreshes the cached fields after a change to ni.node or ni.used.
func (ni *nodeInfo) recompute() {
	if ni.node == nil {
		return
	}
	ni.unrestricted = !ni.node.Spec.Unschedulable && len(ni.node.Spec.Taints) == 0
	for i, name := range coreResourceNames {
		ni.allocatable[i] = fit.Amount(name, ni.node.Status.Allocatable[name])
		ni.free[i] = ni.allocatable[i] - ni.used.Taken[name]
	}
}
