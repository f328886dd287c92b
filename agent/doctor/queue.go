package doctor

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/hold"
	"github.com/troupe-sh/troupe/netproxy/nfqueue"
	"github.com/troupe-sh/troupe/netproxy/nft"
)

const queueCheck = "nfqueue"

// packetQueue only warns, because nothing but scale to zero needs the queue.
func packetQueue(_ context.Context, e *examination) Finding {
	switch err := e.PacketQueue(); {
	case err == nil:
		return ok("the kernel can hold connections to workloads that scale to zero")
	case errors.Is(err, ErrNotRoot):
		return unknown(err)
	default:
		return warn("no workload can scale to zero while this host is a node: "+err.Error(),
			"modprobe -a nfnetlink_queue nft_queue, or use a kernel with CONFIG_NETFILTER_NETLINK_QUEUE and CONFIG_NFT_QUEUE; nft_compat and xt_NFQUEUE can replace nft_queue")
	}
}

// PacketQueue implements [Probe] with the calls that the agent makes for its first sleeping Service.
func (Machine) PacketQueue() error {
	return inNewNamespaces(unix.CLONE_NEWNET, func() error {
		if err := nft.New(currentNetns).CheckQueue(); err != nil {
			return err
		}
		queue, err := nfqueue.Kernel{}.Listen(func(hold.Packet) {})
		if err == nil {
			queue.Close()
		}
		return err
	})
}
