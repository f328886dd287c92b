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

// addresses is what the services of a batch take and give back.
type addresses struct {
	claimed map[string]api.Key // which service has an address or a port, by its term
	frees   bool               // a service of the journal's may have given its address back
	full    bool               // no address is free as the batch leaves it so far
	// exhausted outlives the batch: the last change of services, if none of the range's
	// addresses was free then.
	exhausted *uint64
}

// freed notes that an object is no longer what it was.
func (b *batch) freed(was api.Object) {
	if _, ok := was.(*corev1.Service); ok {
		b.addresses.frees, b.addresses.full = true, false
	}
}

// free looks for an address for the service key. A range without one is looked
// through once, and not again before a service has changed.
func (b *batch) free(key api.Key) func(seed uint64) (netip.Addr, bool) {
	a := &b.addresses
	return func(seed uint64) (netip.Addr, bool) {
		last := b.hub.Snapshot().Last(key.Resource)
		if a.full || last != 0 && last == *a.exhausted && !a.frees {
			return netip.Addr{}, false
		}
		address, ok := b.config.Services.Free(seed, b.taken(key))
		a.full = !ok
		if !ok && len(a.claimed) == 0 && !a.frees {
			*a.exhausted = last
		}
		return address, ok
	}
}

// taken tells what services other than key have: by the journal's index, and
// by what this batch has changed.
func (b *batch) taken(key api.Key) func(term string) bool {
	return func(term string) bool {
		if k, ok := b.addresses.claimed[term]; ok && k != key {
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

// podCIDR is the lowest part of the cluster's pod range that no node has.
func (b *batch) podCIDR() (string, error) {
	all := b.config.PodCIDR.Masked()
	bits := max(cmp.Or(b.config.NodeBits, 24), all.Bits())
	// Parts of that size by their number. Older nodes may have larger or smaller ones.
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
