package nft

import (
	"encoding/binary"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	checksumAt     = 10     // in the IPv4 header
	directionReply = 1      // IP_CT_DIR_REPLY
	statusDNAT     = 1 << 5 // IPS_DST_NAT
	loopbackIndex  = 1      // of the interface lo, in every network namespace
)

func toPort(port uint16) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: r0, Base: expr.PayloadBaseTransportHeader, Offset: portAt, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: r0, Data: binary.BigEndian.AppendUint16(nil, port)},
	}
}

func reply(not bool) []expr.Any {
	return []expr.Any{
		&expr.Ct{Register: r0, Key: expr.CtKeyDIRECTION},
		&expr.Cmp{Op: equal(not), Register: r0, Data: []byte{directionReply}},
	}
}

func fromPodLink() []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: unix.NFT_REG_1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: unix.NFT_REG_1, Data: []byte(container.LinkPrefix)}, // compares only the prefix
	}
}

func spoofed() []expr.Any {
	return []expr.Any{
		&expr.Fib{Register: r0, FlagSADDR: true, FlagIIF: true, ResultOIF: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: r0, Data: native(0)},
	}
}

func fromNetwork() []expr.Any {
	return []expr.Any{&expr.Meta{Key: expr.MetaKeyIIF, Register: r0}, &expr.Cmp{Op: expr.CmpOpNeq, Register: r0, Data: native(loopbackIndex)}}
}

func translated(not bool) []expr.Any {
	return []expr.Any{
		&expr.Ct{Register: r0, Key: expr.CtKeySTATUS}, masked(r0, statusDNAT, 0),
		&expr.Cmp{Op: equal(!not), Register: r0, Data: native(0)},
	}
}

func (f family) translate(to ruleset.Backend) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: r0, Data: to.Addr.Bytes()},
		&expr.Immediate{Register: r0 + f.words(), Data: binary.BigEndian.AppendUint16(nil, to.Port)},
		f.dnat(),
	}
}

// setAddress overwrites the address at an offset of the IPv4 header, and corrects the checksums.
func setAddress(at uint32, a ruleset.Addr) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: r0, Data: a.Bytes()},
		&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: r0, Base: expr.PayloadBaseNetworkHeader, Offset: at, Len: 4,
			CsumType: expr.CsumTypeInet, CsumOffset: checksumAt, CsumFlags: unix.NFT_PAYLOAD_L4CSUM_PSEUDOHDR,
		},
	}
}
