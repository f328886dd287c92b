package firewall

import (
	"bytes"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// RangeDrop is another program's rule that drops all forwarded traffic within a pod range because of its
// addresses. Troupe's allow rules never override such a rule.
type RangeDrop struct {
	Table, Chain string // Table begins with the family
	Handle       uint64
	Pods         netip.Prefix
}

// RangeDrops reads nftables in the network namespace of the calling thread. It omits a rule that has other
// conditions, or follows one that may accept the traffic. Invalid ranges are ignored.
func RangeDrops(ranges ...netip.Prefix) (all []RangeDrop, _ error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return nil, fmt.Errorf("connect to nftables: %w", err)
	}
	defer conn.Close()
	tables, err := readTables(conn)
	if err != nil {
		return nil, fmt.Errorf("read nftables: %w", err)
	}
	for _, t := range tables {
		for _, name := range slices.Sorted(maps.Keys(t.chains)) {
			for _, pods := range ranges {
				filtersFamily := t.family == unix.NFPROTO_INET || t.family == familyOf(pods)
				if t.chains[name].hook != forward || !pods.IsValid() || !filtersFamily {
					continue
				}
				if drop, _ := t.findRangeDrop(name, pods); drop != nil {
					all = append(all, *drop)
				}
			}
		}
	}
	return all, nil
}

// findRangeDrop follows traffic within pods through a chain. returns is false if its path may end there.
func (t table) findRangeDrop(name string, pods netip.Prefix) (_ *RangeDrop, returns bool) {
	for _, r := range t.chains[name].rules {
		switch {
		case !r.covers(pods):
			if r.action == goTo || t.chains.canYield(r, accept, dynamic, returnToCaller) {
				return nil, false
			}
		case r.action == refuse && r.conditional:
			return &RangeDrop{Table: t.String(), Chain: name, Handle: r.handle, Pods: pods}, false
		case r.action == jump:
			if drop, returns := t.findRangeDrop(r.to, pods); !returns {
				return drop, false
			}
		case r.action != noVerdict:
			return nil, r.action == returnToCaller
		}
	}
	return nil, true
}

// condition is an nftables expression that makes a rule conditional.
type condition struct {
	name string
	data []byte
}

// covers reports whether r certainly matches every packet between two addresses in pods.
func (r rule) covers(pods netip.Prefix) bool {
	family := familyOf(pods)
	addressOffsets := []uint32{12, 16} // of the source and the destination in the IP header
	if family == unix.NFPROTO_IPV6 {
		addressOffsets = []uint32{8, 24}
	}
	var value, fixed []byte // the register, and which of its bits are the same for all those packets
	for _, c := range r.conditions {
		is := func(name string, e expr.Any) bool { return c.name == name && expr.Unmarshal(family, c.data, e) == nil }
		var (
			meta    expr.Meta
			load    expr.Payload
			bitwise expr.Bitwise
			compare expr.Cmp
		)
		switch {
		case is("meta", &meta) && meta.Key == expr.MetaKeyNFPROTO:
			value, fixed = []byte{family}, []byte{0xff}
		case is("payload", &load) && load.Base == expr.PayloadBaseNetworkHeader:
			value, fixed = pods.Addr().AsSlice(), net.CIDRMask(pods.Bits(), pods.Addr().BitLen())
			if !slices.Contains(addressOffsets, load.Offset) || int(load.Len) > len(value) {
				return false
			}
			value, fixed = value[:load.Len], fixed[:load.Len]
		case is("bitwise", &bitwise) && len(bitwise.Mask) == len(value) && len(bitwise.Xor) == len(value):
			for i, mask := range bitwise.Mask {
				value[i], fixed[i] = value[i]&mask^bitwise.Xor[i], fixed[i]|^mask
			}
		case is("cmp", &compare) && compare.Op == expr.CmpOpEq:
			varies := slices.ContainsFunc(fixed, func(bits byte) bool { return bits != 0xff })
			if varies || !bytes.Equal(value, compare.Data) {
				return false
			}
		default:
			return false
		}
	}
	return true
}

func familyOf(p netip.Prefix) byte {
	if p.Addr().Is6() {
		return unix.NFPROTO_IPV6
	}
	return unix.NFPROTO_IPV4
}
