package nfqueue

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// serviceMask matches both conntrack marks of Service connections, ruleset.Plain and ruleset.Masked
// (masqueraded): it leaves out the bits in which they differ.
const serviceMask = ruleset.TagMask &^ (ruleset.Plain ^ ruleset.Masked)

// closedStates names the timeout setting of each state of a closed connection. conntrack restarts
// the timeout with the last packet, so the remainder shows when the connection closed.
var closedStates = map[uint8]string{
	nl.TCP_CONNTRACK_LAST_ACK: "last_ack", nl.TCP_CONNTRACK_TIME_WAIT: "time_wait", nl.TCP_CONNTRACK_CLOSE: "close",
}

// Idle implements [hold.Kernel]. For each Service address, it returns the time since its last TCP
// connection closed, or 0 while one is open. It streams conntrack's entries,
// so its memory does not grow with their number.
func (Kernel) Idle(context.Context) (map[netip.AddrPort]time.Duration, error) {
	timeouts := map[uint8]time.Duration{}
	for state, name := range closedStates {
		text, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_" + name)
		if err != nil {
			return nil, err
		}
		seconds, err := strconv.Atoi(strings.TrimSpace(string(text)))
		if err != nil {
			return nil, fmt.Errorf("read conntrack's %s timeout: %w", name, err)
		}
		timeouts[state] = time.Duration(seconds) * time.Second
	}
	request := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP)
	request.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_UNSPEC, Version: unix.NFNETLINK_V0}) // both families
	request.AddData(nl.NewRtAttr(nl.CTA_MARK, binary.BigEndian.AppendUint32(nil, ruleset.Plain)))
	request.AddData(nl.NewRtAttr(ctaMarkMask, binary.BigEndian.AppendUint32(nil, serviceMask)))
	idle := map[netip.AddrPort]time.Duration{}
	var parseErr error
	err := request.ExecuteIter(unix.NETLINK_NETFILTER, 0, func(message []byte) bool {
		var f flow
		f, parseErr = parseFlow(message)
		if parseErr != nil {
			return false // stop the dump
		}
		if !f.tcp {
			return true
		}
		// The kernel rounds the remainder down to seconds, and the result must not be too long.
		// The state of an open connection is not in timeouts, which yields 0.
		sinceClose := max(timeouts[f.state]-f.remaining-time.Second, 0)
		if shortest, ok := idle[f.to]; !ok || sinceClose < shortest {
			idle[f.to] = sinceClose
		}
		return true
	})
	if err = errors.Join(err, parseErr); err != nil {
		return nil, fmt.Errorf("read the conntrack table: %w", err)
	}
	return idle, nil
}

const ctaMarkMask = 21 // CTA_MARK_MASK, which package nl lacks

// flow is a conntrack entry.
type flow struct {
	tcp       bool
	to        netip.AddrPort // before translation
	state     uint8
	remaining time.Duration
}

func parseFlow(message []byte) (f flow, err error) {
	ad, err := netlink.NewAttributeDecoder(message[min(nl.SizeofNfgenmsg, len(message)):])
	if err != nil {
		return f, err
	}
	ad.ByteOrder = binary.BigEndian
	var addr netip.Addr
	var port uint16
	for ad.Next() {
		switch ad.Type() {
		case nl.CTA_TIMEOUT:
			f.remaining = time.Duration(ad.Uint32()) * time.Second
		case nl.CTA_TUPLE_ORIG:
			eachNested(ad, func(part uint16, field *netlink.AttributeDecoder) {
				switch {
				case part == nl.CTA_TUPLE_IP && (field.Type() == nl.CTA_IP_V4_DST || field.Type() == nl.CTA_IP_V6_DST):
					addr, _ = netip.AddrFromSlice(field.Bytes())
				case part == nl.CTA_TUPLE_PROTO && field.Type() == nl.CTA_PROTO_DST_PORT:
					port = field.Uint16()
				}
			})
		case nl.CTA_PROTOINFO:
			eachNested(ad, func(part uint16, field *netlink.AttributeDecoder) {
				if part == nl.CTA_PROTOINFO_TCP && field.Type() == nl.CTA_PROTOINFO_TCP_STATE {
					f.tcp, f.state = true, field.Uint8()
				}
			})
		}
	}
	f.to = netip.AddrPortFrom(addr, port)
	return f, ad.Err()
}

// eachNested visits the attributes two levels below the current one, with the type of their parent.
func eachNested(ad *netlink.AttributeDecoder, visit func(part uint16, field *netlink.AttributeDecoder)) {
	ad.Nested(func(parts *netlink.AttributeDecoder) error {
		for parts.Next() {
			if parts.TypeFlags()&netlink.Nested == 0 {
				continue
			}
			parts.Nested(func(fields *netlink.AttributeDecoder) error {
				for fields.Next() {
					visit(parts.Type(), fields)
				}
				return nil
			})
		}
		return nil
	})
}
