package nft

import (
	"github.com/google/nftables/expr"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// The offsets of the addresses in an IPv4 header.
const (
	srcAt = 12
	dstAt = 16
)

func exprs(s ruleset.Statement) []expr.Any { return ipv4.exprs(s) }

func address(at, register uint32) *expr.Payload { return ipv4.address(at, register) }
