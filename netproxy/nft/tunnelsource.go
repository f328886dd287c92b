package nft

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// The tunnel carries pod traffic between nodes. When the ingress proxy connects to a pod on another node, its source
// address is its node's address in the pod network, and NetworkPolicies recognize the proxy by that. A client of a
// NodePort would get the same address from masquerading, and with it the proxy's access. The chain in this file
// gives such clients another source: the network address of the node's pod CIDR, such as 10.244.1.0 for
// 10.244.1.0/24.

// kubeMasqueradeBit is the default bit of the packet mark with which kube-proxy requests masquerading, in all its modes.
const kubeMasqueradeBit uint32 = 0x4000

// encodeTunnelSource queues the changes of that chain on conn. previous and desired are values of
// [policyset.Rules.ProxyCIDR]: the node's pod CIDR, or invalid while it runs no proxy. The chain runs just before
// the Service rules or another proxy masquerade, and the first translation of a connection wins.
func (f *Filter) encodeTunnelSource(conn *nftables.Conn, previous, desired netip.Prefix) {
	if previous == desired {
		return
	}
	chain := conn.AddChain(&nftables.Chain{
		Table: f.table, Name: "tunnel-source", Type: nftables.ChainTypeNAT,
		Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityRef(*nftables.ChainPriorityNATSource - 1),
	})
	conn.FlushChain(chain)
	if !desired.IsValid() {
		conn.DelChain(chain)
		return
	}
	unlessToTunnel := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: unix.NFT_REG_1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: unix.NFT_REG_1, Data: []byte(pathset.TunnelPrefix)}, // compares only the prefix
		&expr.Verdict{Kind: expr.VerdictReturn},
	}
	conn.AddRule(&nftables.Rule{Table: f.table, Chain: chain, Exprs: unlessToTunnel})
	forwarded := f.family.exprs(ruleset.FromMachine{Not: true})
	packetMark := &expr.Meta{Key: expr.MetaKeyMARK, Register: reg0}
	hasBit := []expr.Any{packetMark, maskRegister(reg0, kubeMasqueradeBit, 0), &expr.Cmp{Op: expr.CmpOpNeq, Register: reg0, Data: nativeUint32(0)}}
	clearBit := []expr.Any{packetMark, maskRegister(reg0, ^kubeMasqueradeBit, 0), &expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: reg0}}
	snat := []expr.Any{
		&expr.Immediate{Register: reg0, Data: desired.Addr().AsSlice()},
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(f.family.number()), RegAddrMin: reg0, FullyRandom: true},
	}
	for _, masqueraded := range [][]expr.Any{
		// A connection that the Service rules have marked for masquerading.
		f.family.exprs(ruleset.Tagged{Tag: ruleset.Masked}),
		// The same for kube-proxy, which would also masquerade the tunnel's outer packet if the bit remained.
		slices.Concat(hasBit, forwarded, clearBit),
		// A connection that any proxy has translated for a client that is neither a local pod nor this host.
		slices.Concat(matchTranslated(false), f.family.exprs(ruleset.From{Prefix: desired, Not: true}), forwarded),
	} {
		conn.AddRule(&nftables.Rule{Table: f.table, Chain: chain, Exprs: slices.Concat(masqueraded, snat)})
	}
}
