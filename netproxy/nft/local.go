package nft

import (
	"encoding/binary"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
)

// This file encodes the statements of ruleset/local.go (cluster DNS and loopback traffic) as nftables
// expressions. A match loads a value into a register and compares it; the parameter not inverts it.

const (
	checksumAt     = 10     // in the IPv4 header
	directionReply = 1      // IP_CT_DIR_REPLY
	statusSNAT     = 1 << 4 // IPS_SRC_NAT
	statusDNAT     = 1 << 5 // IPS_DST_NAT
	loopbackIndex  = 1      // of the interface lo, in every network namespace
)

func matchSourcePort(port uint16) []expr.Any      { return matchPort(0, port) }
func matchDestinationPort(port uint16) []expr.Any { return matchPort(destPortOffset, port) }

func matchPort(offset uint32, port uint16) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: binary.BigEndian.AppendUint16(nil, port)},
	}
}

func matchReply(not bool) []expr.Any {
	return []expr.Any{
		&expr.Ct{Register: reg0, Key: expr.CtKeyDIRECTION},
		&expr.Cmp{Op: compareOp(not), Register: reg0, Data: []byte{directionReply}},
	}
}

func matchFromPodLink() []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: unix.NFT_REG_1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: []byte(container.LinkPrefix)}, // compares only the prefix
	}
}

// matchSpoofed matches packets whose source has no route through the interface on which they arrived, unless
// that interface is exempt.
func matchSpoofed() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: reg0, FlagSADDR: true, FlagIIF: true, ResultOIF: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg0, Data: nativeUint32(0)},
		&expr.Meta{Key: expr.MetaKeyIIFGROUP, Register: reg0},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: reg0, Data: nativeUint32(container.ExemptLinkGroup)},
	}
}

func matchFromNetwork() []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyIIF, Register: reg0}, &expr.Cmp{Op: expr.CmpOpNeq, Register: reg0, Data: nativeUint32(loopbackIndex)}}
}

// matchTranslated matches connections whose destination was translated (DNAT).
func matchTranslated(not bool) []expr.Any { return matchStatus(statusDNAT, not) }

// matchStatus matches connections that have a bit of the conntrack status.
func matchStatus(bit uint32, not bool) []expr.Any {
	return []expr.Any{
		&expr.Ct{Register: reg0, Key: expr.CtKeySTATUS}, maskRegister(reg0, bit, 0),
		&expr.Cmp{Op: compareOp(!not), Register: reg0, Data: nativeUint32(0)},
	}
}

func (f family) translate(to ruleset.Backend) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: reg0, Data: to.Addr.Bytes()},
		&expr.Immediate{Register: reg0 + f.addrRegisters(), Data: binary.BigEndian.AppendUint16(nil, to.Port)},
		f.dnat(),
	}
}

// transportChecksumAt has the offset of the checksum in each protocol's header.
var transportChecksumAt = map[uint8]uint32{ruleset.UDP: 6, ruleset.TCP: 16}

func setDestinationPort(s ruleset.SetPort) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: reg0, Data: binary.BigEndian.AppendUint16(nil, s.Port)},
		&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: destPortOffset, Len: 2,
			CsumType: expr.CsumTypeInet, CsumOffset: transportChecksumAt[s.Proto],
		},
	}
}

// setAddress overwrites the address at an offset of the IPv4 header, and corrects the checksums.
func setAddress(at uint32, a ruleset.Addr) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: reg0, Data: a.Bytes()},
		&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: reg0, Base: expr.PayloadBaseNetworkHeader, Offset: at, Len: 4,
			CsumType: expr.CsumTypeInet, CsumOffset: checksumAt, CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR,
		},
	}
}
