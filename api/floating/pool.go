// Package floating defines floating addresses: the pool that they come from, the table in which
// the leader allocates them, and the grants that tell a node which of them to hold.
//
// The leader (actors/control/addresses) writes the [Table] and copies each node's [Grant]s to its
// Node object. The node (actors/node/addresses) adds the granted addresses to its kernel and
// announces them by ARP or NDP.
package floating

import (
	"errors"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api/clusternet"
)

const (
	// MaxPoolSize is the largest number of IPv4 addresses in a pool. It can have more IPv6 addresses,
	// but those beyond this number are allocated only on request.
	MaxPoolSize = 1024
	// NoPool is the setting that removes the cluster's pool.
	NoPool = "none"
)

// Pool is a set of addresses. The zero Pool is empty.
type Pool struct {
	ranges []addressRange // sorted, neither overlapping nor adjacent
}

type addressRange struct{ first, last netip.Addr }

// ParsePool reads comma-separated addresses, ranges (FIRST-LAST) and CIDRs, or [NoPool]. An IPv4 CIDR
// of more than two addresses excludes those that end in .0 or .255. An IPv6 CIDR excludes the first
// address of a /64, which is the routers' anycast address.
func ParsePool(text string) (Pool, error) {
	if text == NoPool {
		return Pool{}, nil
	}
	var ipv4, ipv6 []addressRange
	for item := range strings.SplitSeq(text, ",") {
		item = strings.TrimSpace(item)
		r, err := parseRange(item)
		isCIDR := strings.Contains(item, "/")
		if err == nil && r.first.Is4() {
			ipv4, err = appendIPv4(ipv4, r, isCIDR)
		} else if err == nil {
			ipv6, err = appendIPv6(ipv6, r, isCIDR)
		}
		if err != nil {
			return Pool{}, fmt.Errorf("%q %w", item, err)
		}
	}
	return Pool{merge(append(ipv4, ipv6...))}, nil
}

func errUnusable(a netip.Addr) error {
	return fmt.Errorf("includes %s, which clients cannot connect to: use unused addresses of the nodes' subnet", a)
}

// appendIPv4 appends each address of r as a range of its own.
func appendIPv4(all []addressRange, r addressRange, isCIDR bool) ([]addressRange, error) {
	skipsEnds := isCIDR && r.first != r.last && r.first.Next() != r.last
	for a := r.first; a.IsValid() && a.Compare(r.last) <= 0; a = a.Next() {
		if last := a.As4()[3]; skipsEnds && (last == 0 || last == 255) {
			continue
		}
		if !a.IsGlobalUnicast() {
			return nil, errUnusable(a)
		}
		all = append(all, addressRange{a, a})
		if len(all) > MaxPoolSize {
			return nil, fmt.Errorf("makes the pool larger than %d addresses: use a smaller range", MaxPoolSize)
		}
	}
	return all, nil
}

// unicast6 are the public and the unique local addresses.
var unicast6 = []netip.Prefix{netip.MustParsePrefix("2000::/3"), netip.MustParsePrefix("fc00::/7")}

// appendIPv6 appends r without visiting its addresses.
func appendIPv6(all []addressRange, r addressRange, isCIDR bool) ([]addressRange, error) {
	subnet := netip.PrefixFrom(r.first, 64).Masked()
	switch {
	case !slices.ContainsFunc(unicast6, func(p netip.Prefix) bool { return p.Contains(r.first) }):
		return nil, errUnusable(r.first)
	case !subnet.Contains(r.last):
		return nil, fmt.Errorf("is not within one /64: use a smaller range, such as %s", netip.PrefixFrom(r.first, 112).Masked())
	case len(all) == MaxPoolSize:
		return nil, fmt.Errorf("gives the pool more than %d IPv6 ranges: combine them", MaxPoolSize)
	case isCIDR && r.first == subnet.Addr() && r.first != r.last:
		r.first = r.first.Next()
	}
	return append(all, r), nil
}

// merge sorts ranges, and joins those that overlap or are adjacent within one /64.
func merge(all []addressRange) (merged []addressRange) {
	slices.SortFunc(all, func(a, b addressRange) int { return a.first.Compare(b.first) })
	for _, r := range all {
		if len(merged) == 0 {
			merged = append(merged, r)
			continue
		}
		previous := &merged[len(merged)-1]
		hasGap := previous.last.Next().Less(r.first)
		otherSubnet := r.first.Is6() && !netip.PrefixFrom(r.first, 64).Contains(previous.last)
		switch {
		case hasGap || otherSubnet:
			merged = append(merged, r)
		case previous.last.Less(r.last):
			previous.last = r.last
		}
	}
	return merged
}

func parseRange(item string) (r addressRange, err error) {
	var prefix netip.Prefix
	if first, last, isRange := strings.Cut(item, "-"); isRange {
		if r.first, err = netip.ParseAddr(strings.TrimSpace(first)); err == nil {
			r.last, err = netip.ParseAddr(strings.TrimSpace(last))
		}
	} else if strings.Contains(item, "/") {
		prefix, err = netip.ParsePrefix(item)
		r.first, r.last = prefix.Addr(), prefix.Addr()
	} else {
		r.first, err = netip.ParseAddr(item)
		r.last = r.first
	}
	switch {
	case err != nil || r.first.Is4In6() || r.last.Is4In6() || r.first.Zone()+r.last.Zone() != "":
		return r, errors.New("is not an address, a range such as 10.0.0.200-10.0.0.209, or a CIDR such as 10.0.0.208/28")
	case r.first.Is4() != r.last.Is4():
		return r, errors.New("mixes IPv4 and IPv6: give each family a range of its own")
	case r.last.Less(r.first):
		return r, errors.New("ends before it starts: put the lower address first")
	case prefix != prefix.Masked():
		return r, fmt.Errorf("is not the first address of its CIDR: use %s, or a range FIRST-LAST", prefix.Masked())
	case prefix.IsValid(): // the last address of a CIDR has all host bits set
		last := r.first.AsSlice()
		for bit := prefix.Bits(); bit < r.first.BitLen(); bit++ {
			last[bit/8] |= 0x80 >> (bit % 8)
		}
		r.last, _ = netip.AddrFromSlice(last)
	}
	return r, nil
}

// String returns the canonical form: equal pools have equal strings.
func (p Pool) String() string {
	if p.Empty() {
		return NoPool
	}
	items := make([]string, len(p.ranges))
	for i, r := range p.ranges {
		items[i] = r.first.String()
		if r.first != r.last {
			items[i] += "-" + r.last.String()
		}
	}
	return strings.Join(items, ",")
}

// MarshalText implements [encoding.TextMarshaler].
func (p Pool) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (p *Pool) UnmarshalText(text []byte) (err error) {
	*p, err = ParsePool(string(text))
	return err
}

// Empty reports whether the pool has no address.
func (p Pool) Empty() bool { return len(p.ranges) == 0 }

// Contains reports whether a is in the pool.
func (p Pool) Contains(a netip.Addr) bool {
	return slices.ContainsFunc(p.ranges, func(r addressRange) bool { return r.first.Compare(a) <= 0 && a.Compare(r.last) <= 0 })
}

// Has reports whether the pool has an address of a family.
func (p Pool) Has(f clusternet.Family) bool {
	return slices.ContainsFunc(p.ranges, func(r addressRange) bool { return f.Has(r.first) })
}

// Of returns the part of the pool in one family.
func (p Pool) Of(f clusternet.Family) Pool {
	return Pool{slices.DeleteFunc(slices.Clone(p.ranges), func(r addressRange) bool { return !f.Has(r.first) })}
}

// All yields the first [MaxPoolSize] addresses of each family in ascending order.
func (p Pool) All() iter.Seq[netip.Addr] {
	return func(yield func(netip.Addr) bool) {
		counts := map[clusternet.Family]int{}
		for _, r := range p.ranges {
			f := clusternet.FamilyOf(r.first)
			for a := r.first; a.Compare(r.last) <= 0 && counts[f] < MaxPoolSize; a = a.Next() {
				counts[f]++
				if !yield(a) {
					return
				}
			}
		}
	}
}

// Overlaps reports whether an address of the pool is in prefix.
func (p Pool) Overlaps(prefix netip.Prefix) bool {
	return p.Contains(prefix.Masked().Addr()) || slices.ContainsFunc(p.ranges, func(r addressRange) bool { return prefix.Contains(r.first) })
}

// Serves returns those of one owner's requests that are for the pool. It returns none if the pool lacks
// the family of the first, the primary one: that owner uses the nodes' addresses, as without a pool.
func (p Pool) Serves(requests []Request) []Request {
	if len(requests) == 0 || !p.Has(requests[0].Family) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(requests), func(r Request) bool { return r.optional && !p.Has(r.Family) })
}
