package nft

import (
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// family encodes rules for the tables of one IP family. The zero value is IPv4.
type family clusternet.Family

const (
	ipv4 = family(clusternet.IPv4)
	ipv6 = family(clusternet.IPv6)

	// Tables of these families filter both IP families. Only their number and keyword are defined.
	inet   = ipv6 + 1
	bridge = ipv6 + 2
)

// layouts has everything in which the encodings of the families differ.
var layouts = [...]struct {
	number          nftables.TableFamily
	keyword         string
	addrType        nftables.SetDatatype
	srcAt, dstAt    uint32 // offsets in the IP header
	portUnreachable uint8  // the ICMP code
}{
	ipv4: {nftables.TableFamilyIPv4, "ip", nftables.TypeIPAddr, 12, 16, 3},
	ipv6: {nftables.TableFamilyIPv6, "ip6", nftables.TypeIP6Addr, 8, 24, 4},

	inet:   {number: nftables.TableFamilyINet, keyword: "inet"},
	bridge: {number: nftables.TableFamilyBridge, keyword: "bridge"},
}

// number returns the family's NFPROTO_ constant, which equals its AF_ constant.
func (f family) number() byte { return byte(layouts[f].number) }

// String returns the family as the nft command names it.
func (f family) String() string { return layouts[f].keyword }

func (f family) has(a netip.Addr) bool { return clusternet.Family(f).Has(a) }

func (f family) table(name string) *nftables.Table {
	return &nftables.Table{Family: layouts[f].number, Name: name}
}

func (f family) addrType() nftables.SetDatatype { return layouts[f].addrType }

// addrLen returns the length of an address.
func (f family) addrLen() uint32 { return layouts[f].addrType.Bytes }

// addrRegisters returns the number of registers that an address fills.
func (f family) addrRegisters() uint32 { return f.addrLen() / unix.NFT_REG32_SIZE }

// source loads the packet's source address.
func (f family) source(register uint32) *expr.Payload { return f.address(layouts[f].srcAt, register) }

// destination loads the packet's destination address.
func (f family) destination(register uint32) *expr.Payload {
	return f.address(layouts[f].dstAt, register)
}

func (f family) address(at, register uint32) *expr.Payload {
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: at, Len: f.addrLen()}
}

// protocol loads the transport protocol. In IPv6, extension headers can precede it.
func (f family) protocol(register uint32) expr.Any {
	if f == ipv6 {
		return &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: register}
	}
	const protocolAt = 9
	return &expr.Payload{DestRegister: register, Base: expr.PayloadBaseNetworkHeader, Offset: protocolAt, Len: 1}
}
