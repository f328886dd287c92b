// Package nfqueue implements [hold.Kernel] with netfilter's packet queue and connection tracking,
// in the process's network namespace. The first packet (SYN) of a connection to a Service that is
// scaled to zero waits in the queue until the agent releases, refuses or discards it.
package nfqueue

import (
	"context"
	"errors"
	"fmt"

	"github.com/florianl/go-nfqueue/v2"
	"github.com/mdlayher/netlink"

	"github.com/troupe-sh/troupe/netproxy/hold"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

const (
	// queueLength leaves space for the packets that are about to be refused or discarded.
	queueLength   = 2 * hold.MaxPerNode
	receiveBuffer = 32 << 20 // a limit, not an allocation
	headerBytes   = 256      // for the IP header with its options or extension headers, and the TCP header
)

// Kernel implements [hold.Kernel].
type Kernel struct{}

type queue struct {
	conn   *nfqueue.Nfqueue
	cancel context.CancelFunc
}

// Listen implements [hold.Kernel].
func (Kernel) Listen(arrived func(hold.Packet)) (hold.Queue, error) {
	conn, err := nfqueue.Open(&nfqueue.Config{
		NfQueue: ruleset.HoldQueue, MaxQueueLen: queueLength, MaxPacketLen: headerBytes, Copymode: nfqueue.NfQnlCopyPacket,
	})
	if err != nil {
		return nil, fmt.Errorf("open netfilter queue %d: %w", ruleset.HoldQueue, err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	q := &queue{conn, cancel}
	// The library keeps receiving as long as its callbacks return 0.
	receive := func(a nfqueue.Attribute) int {
		if a.PacketID == nil || a.Payload == nil {
			return 0
		}
		if p, ok := parseSYN(*a.PacketID, *a.Payload); ok {
			arrived(p)
		} else { // part of a connection that conntrack has forgotten
			_ = q.Decide(hold.Refuse, []uint32{*a.PacketID}) // fails only after Close
		}
		return 0
	}
	// The kernel reports a verdict for a packet that it has already dropped as a receive error.
	keepReceiving := func(error) int { return 0 }
	err = errors.Join(conn.Con.SetReadBuffer(receiveBuffer), conn.SetOption(netlink.NoENOBUFS, true))
	if err == nil {
		err = conn.RegisterWithErrorFunc(ctx, receive, keepReceiving)
	}
	if err != nil {
		q.Close()
		return nil, fmt.Errorf("bind netfilter queue %d, which needs the module nfnetlink_queue and must not be in use: %w", ruleset.HoldQueue, err)
	}
	return q, nil
}

// Decide implements [hold.Queue]. NF_ACCEPT would skip the translation, so packets repeat the NAT hook.
func (q *queue) Decide(v hold.Verdict, ids []uint32) (err error) {
	for _, id := range ids {
		switch v {
		case hold.Release:
			err = q.conn.SetVerdict(id, nfqueue.NfRepeat)
		case hold.Refuse:
			err = q.conn.SetVerdictWithOption(id, nfqueue.NfRepeat, nfqueue.WithMark(ruleset.RefuseMark))
		case hold.Discard:
			err = q.conn.SetVerdict(id, nfqueue.NfDrop)
		}
		if err != nil {
			return fmt.Errorf("return a packet to netfilter queue %d: %w", ruleset.HoldQueue, err)
		}
	}
	return nil
}

// Close implements [hold.Queue].
func (q *queue) Close() {
	q.cancel()
	_ = q.conn.Close() // a netlink socket has no unsent data to lose
}
