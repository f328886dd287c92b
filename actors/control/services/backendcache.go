package services

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// backendCache keeps the backends of one Service, so that only changed pods are decoded and converted. Each entry
// records the versions that it was computed from, so the cache needs no events and cannot miss one.
type backendCache struct {
	epoch          journal.Epoch // a restore changes the meaning of versions
	serviceVersion string
	pods           []cachedPod // sorted by name
	selected       []*backend  // the backends in pods
}

type cachedPod struct {
	name     string
	seq      uint64
	nodeName string
	node     nodeFacts
	backend  *backend // nil if the pod does not belong to the Service
}

// backends returns the backends of svc, sorted by pod name. The list is valid until the next call.
func (c *backendCache) backends(hub *journal.State, svc *corev1.Service) []*backend {
	if c.epoch != hub.Epoch() || c.serviceVersion != svc.ResourceVersion {
		*c = backendCache{epoch: hub.Epoch(), serviceVersion: svc.ResourceVersion}
	}
	nodes := map[string]nodeFacts{}
	factsOf := func(name string) nodeFacts {
		if _, known := nodes[name]; !known {
			nodes[name] = readNodeFacts(hub, name)
		}
		return nodes[name]
	}
	clear(c.selected)
	c.selected = c.selected[:0]
	i := 0
	for record := range hub.LabelledSeq(svc.Namespace, svc.Spec.Selector) {
		for i < len(c.pods) && c.pods[i].name < record.Key.Name {
			c.pods = slices.Delete(c.pods, i, i+1)
		}
		if i == len(c.pods) || c.pods[i].name != record.Key.Name {
			c.pods = slices.Insert(c.pods, i, cachedPod{})
		}
		entry := c.pods[i]
		samePod := entry.name == record.Key.Name && entry.seq == record.Seq
		if !samePod || entry.node != factsOf(entry.nodeName) {
			p := journal.MustDecode[*corev1.Pod](record)
			entry = cachedPod{name: record.Key.Name, seq: record.Seq, nodeName: p.Spec.NodeName, node: factsOf(p.Spec.NodeName)}
			if p = effectivePod(p, entry.node); p != nil && selects(svc, p) {
				entry.backend = newBackend(svc, p, entry.node.zone)
			}
		}
		c.pods[i] = entry
		if entry.backend != nil {
			c.selected = append(c.selected, entry.backend)
		}
		i++
	}
	c.pods = slices.Delete(c.pods, i, len(c.pods))
	return c.selected
}

// nodeFacts is all that a pod's endpoints take from its Node.
type nodeFacts struct {
	removed     bool
	unreachable bool
	zone        string
}

func readNodeFacts(hub *journal.State, name string) nodeFacts {
	node := journal.MustGet[*corev1.Node](hub, "", name)
	if node == nil {
		// A single-node cluster re-creates its Node immediately, and has no other node to serve the traffic.
		return nodeFacts{removed: name != "" && hub.Any("nodes")}
	}
	return nodeFacts{unreachable: nodecondition.IsUnreachable(node), zone: node.Labels[corev1.LabelTopologyZone]}
}

// effectivePod returns p, or nil if it is terminal or its Node was deleted. If its node is unreachable,
// the result is a copy that is not ready: a pod that is managed by a Kubernetes operator keeps its Ready condition
// for longer, but must get no traffic meanwhile.
func effectivePod(p *corev1.Pod, node nodeFacts) *corev1.Pod {
	if api.Ended(p.Status.Phase) || node.removed {
		return nil
	}
	if node.unreachable {
		p = new(*p) // shallow copy
		p.Status.Conditions = nil
	}
	return p
}
