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
	"github.com/troupe-sh/troupe/cluster/journal"
)

// serviceAllocations tracks the cluster IPs and node ports that a batch allocates and releases.
type serviceAllocations struct {
	owners   map[string]api.Key // the Service for each IP or port, by index term (api.ServiceTerms)
	released bool               // the batch may have released the IP of a stored Service
	full     bool               // no IP is free, given the changes staged so far
	// exhaustedAt is the sequence number of the latest Service change when the range was last found full. It is
	// shared between batches.
	exhaustedAt *uint64
}

// markReleased records that updating or deleting prev may have freed a cluster IP.
func (b *batch) markReleased(prev api.Object) {
	if _, ok := prev.(*corev1.Service); ok {
		b.allocations.released, b.allocations.full = true, false
	}
}

// clusterIPAllocator returns a function that finds a free IP for the Service key. A full range is not
// scanned again until a Service has changed.
func (b *batch) clusterIPAllocator(key api.Key) func(seed uint64) (netip.Addr, bool) {
	a := &b.allocations
	return func(seed uint64) (netip.Addr, bool) {
		last := b.hub.Snapshot().Last(key.Resource)
		if a.full || last != 0 && last == *a.exhaustedAt && !a.released {
			return netip.Addr{}, false
		}
		address, ok := b.config.Services.Free(seed, b.allocatedToOthers(key))
		a.full = !ok
		if !ok && len(a.owners) == 0 && !a.released {
			*a.exhaustedAt = last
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

// allocatePodCIDR returns the lowest subnet of the cluster's pod range that no Node uses.
func (b *batch) allocatePodCIDR() (string, error) {
	all := b.config.PodCIDR.Masked()
	bits := max(cmp.Or(b.config.NodeBits, 24), all.Bits())
	// One entry per subnet of that size. Existing Nodes may have larger or smaller subnets.
	taken := make([]bool, 1<<(bits-all.Bits()))
	number := func(p netip.Prefix) uint32 { a := p.Masked().Addr().As4(); return binary.BigEndian.Uint32(a[:]) }
	take := func(node *corev1.Node) {
		p, err := netip.ParsePrefix(node.Spec.PodCIDR)
		if err != nil || !p.Overlaps(all) {
			return
		}
		if p.Bits() < all.Bits() {
			p = all
		}
		for i := range uint32(1) << max(bits-p.Bits(), 0) {
			taken[(number(p)-number(all))>>(32-bits)+i] = true
		}
	}
	for _, record := range b.hub.List("nodes", "") {
		object, err := record.Object()
		if err != nil {
			return "", apierrors.NewInternalError(err)
		}
		take(object.(*corev1.Node))
	}
	for _, s := range b.staged {
		if node, ok := s.object.(*corev1.Node); ok {
			take(node)
		}
	}
	if free := slices.Index(taken, false); free >= 0 {
		first, _ := netip.AddrFromSlice(binary.BigEndian.AppendUint32(nil, number(all)+uint32(free)<<(32-bits)))
		return netip.PrefixFrom(first, bits).String(), nil
	}
	return "", apierrors.NewForbidden(schema.GroupResource{Resource: "nodes"}, "", fmt.Errorf("no free /%d is left in the pod range %s; start the first agent with a larger --pod-cidr, or raise --node-cidr-mask-size", bits, all))
}
