package wireguard

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/pathset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// setPlaintextGuard makes the host drop packets with a source in cluster that come neither from the mesh, nor
// from a local pod, nor from the host itself. An invalid prefix removes the family's rule.
func setPlaintextGuard(f clusternet.Family, cluster netip.Prefix) error {
	guardTable := &nftables.Table{Family: clusternet.Select(f, nftables.TableFamilyIPv4, nftables.TableFamilyIPv6), Name: "troupe-mesh"}
	guardChain := &nftables.Chain{
		Table: guardTable, Name: "unencrypted", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPrerouting, Priority: nftables.ChainPriorityRaw,
	}
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	tables, err := conn.ListTablesOfFamily(guardTable.Family)
	if err != nil {
		return fmt.Errorf("list nftables tables: %w", err)
	}
	exists := slices.ContainsFunc(tables, func(t *nftables.Table) bool { return t.Name == guardTable.Name })
	if exists && cluster.IsValid() {
		if rules, err := conn.GetRules(guardTable, guardChain); err == nil && len(rules) == 1 {
			return nil // a cluster's pod range never changes
		}
	}
	if exists {
		conn.DelTable(guardTable)
	}
	if cluster.IsValid() {
		conn.AddTable(guardTable)
		conn.AddRule(&nftables.Rule{Table: guardTable, Chain: conn.AddChain(guardChain), Exprs: guardRule(f, cluster)})
	}
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("write the nftables table %s: %w", guardTable.Name, err)
	}
	return nil
}

func guardRule(f clusternet.Family, cluster netip.Prefix) []expr.Any {
	const register = unix.NFT_REG_1
	// The source address starts at byte 12 of an IPv4 header, and at byte 8 of an IPv6 header.
	sourceOffset := clusternet.Select[uint32](f, 12, 8)
	size := uint32(f.Bits() / 8)
	rule := []expr.Any{
		&expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: sourceOffset, Len: size},
		&expr.Bitwise{SourceRegister: register, DestRegister: register, Len: size, Mask: net.CIDRMask(cluster.Bits(), f.Bits()), Xor: make([]byte, size)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: cluster.Masked().Addr().AsSlice()},
	}
	for _, name := range []string{pathset.MeshName + "\x00", "lo\x00", container.LinkPrefix} { // without a NUL, only the prefix is compared
		rule = append(rule, &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: register}, &expr.Cmp{Op: expr.CmpOpNeq, Register: register, Data: []byte(name)})
	}
	return append(rule, &expr.Counter{}, &expr.Verdict{Kind: expr.VerdictDrop})
}
