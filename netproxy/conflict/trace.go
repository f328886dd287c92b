package conflict

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// traceEvent is the kernel's report of a verdict on a traced packet.
type traceEvent struct {
	packet          uint32 // identifies the packet
	transportHeader []byte // only in the first event of a base chain
	family          byte
	table, chain    string
	handle          uint64 // of the rule; 0 for the chain's policy
	drops           bool
}

func (e traceEvent) String() string {
	family := map[byte]string{
		unix.NFPROTO_IPV4: "ip", unix.NFPROTO_IPV6: "ip6", unix.NFPROTO_INET: "inet", unix.NFPROTO_BRIDGE: "bridge", unix.NFPROTO_NETDEV: "netdev",
	}[e.family]
	return DescribeRule(family+" "+e.table, e.chain, e.handle)
}

// DescribeRule returns [Conflict.Rule] for an nftables rule. table begins with the family, and handle 0 is the chain's policy.
func DescribeRule(table, chain string, handle uint64) string {
	rule := "the policy"
	if handle != 0 {
		rule = fmt.Sprint("the rule with handle ", handle)
	}
	return fmt.Sprintf(`%s in chain %s ("nft -a list chain %s %[2]s")`, rule, chain, table)
}

// traceDrop returns the event that drops the datagram which send sends from a port, or nil.
func traceDrop(sourcePort uint16, send func()) (drop *traceEvent, err error) {
	events, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{Groups: 1 << (unix.NFNLGRP_NFTRACE - 1)})
	if err != nil {
		return nil, err
	}
	defer events.Close()
	const buffer = 4 << 20 // each event takes a page or more
	if err := errors.Join(events.SetReadBuffer(buffer), events.SetOption(netlink.NoENOBUFS, true)); err != nil {
		return nil, err
	}
	port := binary.BigEndian.AppendUint16(nil, sourcePort)
	if err := withTracing(port, send); err != nil {
		return nil, err
	}
	// The kernel has queued the events by now, so the acknowledgment of this request marks their end.
	if _, err := events.Send(netlink.Message{Header: netlink.Header{Type: netlink.Noop, Flags: netlink.Request | netlink.Acknowledge}}); err != nil {
		return nil, err
	}
	const timeout = 5 * time.Second // a full buffer loses the acknowledgment
	if err := events.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return nil, err
	}
	isProbe := map[uint32]bool{} // an administrator may be tracing other packets
	for {
		all, err := events.Receive()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		for _, m := range all {
			if m.Header.Type == netlink.Error { // the acknowledgment; Receive returns real errors
				return nil, nil
			}
			e, err := decodeEvent(m.Data)
			if err != nil {
				return nil, err
			}
			if e.transportHeader != nil {
				isProbe[e.packet] = bytes.HasPrefix(e.transportHeader, port)
			}
			if e.drops && isProbe[e.packet] {
				return &e, nil
			}
		}
	}
}

// withTracing calls send while a temporary table turns on tracing for the host's datagrams from a port.
func withTracing(port []byte, send func()) error {
	conn, err := nftables.New(nftables.AsLasting()) // closing a socket after a change is slow
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%s-trace-%x", ownTablePrefix, rand.Uint32()) // concurrent checks trace the same WireGuard port
	table := conn.AddTable(&nftables.Table{Family: nftables.TableFamilyINet, Name: name})
	chain := conn.AddChain(&nftables.Chain{
		Table: table, Name: "output", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookOutput, Priority: nftables.ChainPriorityRef(math.MinInt16),
	})
	const register = unix.NFT_REG_1
	conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: register},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: []byte{unix.IPPROTO_UDP}},
		&expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register, Data: port},
		&expr.Immediate{Register: register, Data: []byte{1}},
		&expr.Meta{Key: expr.MetaKeyNFTRACE, SourceRegister: true, Register: register},
	}})
	if err = conn.Flush(); err == nil {
		send()
		conn.DelTable(table)
		err = conn.Flush()
	}
	return errors.Join(err, conn.CloseLasting())
}

func decodeEvent(data []byte) (e traceEvent, err error) {
	const headerLen = 4 // of struct nfgenmsg, which begins with the family
	if len(data) < headerLen {
		return e, errors.New("truncated trace event")
	}
	ad, err := netlink.NewAttributeDecoder(data[headerLen:])
	if err != nil {
		return e, err
	}
	e.family, ad.ByteOrder = data[0], binary.BigEndian
	for ad.Next() {
		switch ad.Type() {
		case unix.NFTA_TRACE_ID:
			e.packet = ad.Uint32()
		case unix.NFTA_TRACE_TRANSPORT_HEADER:
			e.transportHeader = ad.Bytes()
		case unix.NFTA_TRACE_TABLE:
			e.table = ad.String()
		case unix.NFTA_TRACE_CHAIN:
			e.chain = ad.String()
		case unix.NFTA_TRACE_RULE_HANDLE:
			e.handle = ad.Uint64()
		case unix.NFTA_TRACE_POLICY:
			e.drops = expr.VerdictKind(ad.Int32()) == expr.VerdictDrop
		case unix.NFTA_TRACE_VERDICT:
			ad.Nested(func(ad *netlink.AttributeDecoder) error {
				for ad.Next() {
					if ad.Type() == unix.NFTA_VERDICT_CODE {
						e.drops = expr.VerdictKind(ad.Int32()) == expr.VerdictDrop
					}
				}
				return nil
			})
		}
	}
	return e, ad.Err()
}
