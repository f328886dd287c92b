package registry

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Cluster IPs, node ports and pod CIDRs are allocated while a batch of writes is staged, which rules out
// races. There is no allocation table: a value is in use if a stored or staged object has it.

// serviceAllocations tracks the cluster IPs and node ports that a batch allocates and releases.
type serviceAllocations struct {
	owners   map[string]api.Key // the Service for each IP or port, by index term (api.ServiceTerms)
	released bool               // the batch may have released the IP of a stored Service
	full     [2]bool            // by family: no IP is free, given the changes staged so far
	// exhaustedAt is the sequence number of the latest Service change when a family's range was last found full.
	// It is shared between batches.
	exhaustedAt *[2]uint64
}

// markReleased records that updating or deleting prev may have freed a cluster IP.
func (b *batch) markReleased(prev api.Object) {
	if _, ok := prev.(*corev1.Service); ok {
		b.allocations.released = true
		b.allocations.full = [2]bool{}
	}
}

// clusterIPAllocator returns a function that finds a free IP for the Service key. A full range is not
// scanned again until a Service has changed.
func (b *batch) clusterIPAllocator(key api.Key) api.FreeAddress {
	a := &b.allocations
	return func(f clusternet.Family, seed uint64) (netip.Addr, bool) {
		lastServiceChange := b.hub.Snapshot().Last(key.Resource)
		stillExhausted := lastServiceChange != 0 && lastServiceChange == a.exhaustedAt[f] && !a.released
		if a.full[f] || stillExhausted {
			return netip.Addr{}, false
		}
		address, ok := b.config.Services.Of(f).Free(seed, b.allocatedToOthers(key))
		a.full[f] = !ok
		if !ok && len(a.owners) == 0 && !a.released { // remember it only if this batch, which may fail, played no part
			a.exhaustedAt[f] = lastServiceChange
		}
		return address, ok
	}
}

// allocatedToOthers returns a predicate for the IPs and ports of Services other than key. Staged changes
// take precedence over the journal's index.
func (b *batch) allocatedToOthers(key api.Key) func(term string) bool {
	return func(term string) bool {
		if k, ok := b.allocations.owners[term]; ok && k != key {
			if s, ok := b.staged[k].object.(*corev1.Service); ok && slices.Contains(api.ServiceTerms(s), term) {
				return true
			}
		}
		return slices.ContainsFunc(b.hub.Index(term, key.Resource), func(record *journal.Record) bool {
			_, changed := b.staged[record.Key]
			return record.Key != key && !changed
		})
	}
}

// podCIDRs returns the pod CIDRs of a new Node in all families of the cluster.
func (b *batch) podCIDRs(ipv4 string) []string {
	cidr, _ := netip.ParsePrefix(ipv4) // an invalid one maps to none
	if ipv6 := (clusternet.Mapping{Pods4: b.config.PodCIDR, Pods6: b.config.PodCIDR6}).Prefix(cidr); ipv6.IsValid() {
		return []string{ipv4, ipv6.String()}
	}
	return []string{ipv4}
}

// allocatePodCIDR returns the lowest subnet of the cluster's pod range that no Node uses.
func (b *batch) allocatePodCIDR() (string, error) {
	clusterRange := b.config.PodCIDR.Masked()
	bits := max(cmp.Or(b.config.NodeBits, 24), clusterRange.Bits())
	// One entry per subnet of that size. Existing Nodes may have larger or smaller subnets.
	taken := make([]bool, 1<<(bits-clusterRange.Bits()))
	baseAddress := func(p netip.Prefix) uint32 { a := p.Masked().Addr().As4(); return binary.BigEndian.Uint32(a[:]) }
	markTaken := func(node *corev1.Node) {
		p, err := netip.ParsePrefix(node.Spec.PodCIDR)
		if err != nil || !p.Overlaps(clusterRange) {
			return
		}
		if p.Bits() < clusterRange.Bits() {
			p = clusterRange
		}
		first := (baseAddress(p) - baseAddress(clusterRange)) >> (32 - bits) // the index of the subnet in which p starts
		count := uint32(1) << max(bits-p.Bits(), 0)                          // the subnets that p covers
		for i := range count {
			taken[first+i] = true
		}
	}
	nodes, err := journal.List[*corev1.Node](b.hub, "")
	if err != nil {
		return "", apierrors.NewInternalError(err)
	}
	for _, node := range nodes {
		markTaken(node)
	}
	for _, s := range b.staged {
		if node, ok := s.object.(*corev1.Node); ok {
			markTaken(node)
		}
	}
	if free := slices.Index(taken, false); free >= 0 {
		offset := uint32(free) << (32 - bits)
		first, _ := netip.AddrFromSlice(binary.BigEndian.AppendUint32(nil, baseAddress(clusterRange)+offset))
		return netip.PrefixFrom(first, bits).String(), nil
	}
	return "", apierrors.NewForbidden(schema.GroupResource{Resource: "nodes"}, "", fmt.Errorf("no free /%d is left in the pod range %s; start the first agent with a larger --pod-cidr, or raise --node-cidr-mask-size", bits, clusterRange))
}
