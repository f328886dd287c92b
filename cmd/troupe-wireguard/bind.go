package main

import (
	"errors"
	"slices"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/conn"
)

// fragmentingBind sends datagrams that exceed the path's MTU in fragments, as the kernel's WireGuard does.
// wireguard-go merges a batch with UDP segmentation offload, which the kernel rejects instead of fragmenting it.
//
// wireguard-go watches routes only for its own Bind type. With this one, a peer's cached source address lasts until
// the peer's next packet, the next handshake attempt, or the agent's failover. It caches one only without UDP
// receive offload, as before Linux 5.12.
type fragmentingBind struct{ conn.Bind }

// Send implements [conn.Bind].
func (b fragmentingBind) Send(datagrams [][]byte, to conn.Endpoint) error {
	err := b.Bind.Send(datagrams, to)
	tooLarge := errors.Is(err, unix.EMSGSIZE) || errors.Is(err, unix.EINVAL) // older kernels return EINVAL
	if !tooLarge {
		return err
	}
	// The start of the batch may have been sent. The peer's replay protection drops the duplicates.
	for single := range slices.Chunk(datagrams, 1) {
		if err := b.Bind.Send(single, to); err != nil {
			return err
		}
	}
	return nil
}
