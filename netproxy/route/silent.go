package route

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	// silenceTimeout allows for a congested link. It is short enough that a pod which is given up after 20 seconds is
	// found silent before its clients retransmit at 26 seconds.
	silenceTimeout      = 2500 * time.Millisecond
	maxConcurrentProbes = 256
)

// Silent returns the targets that are known to neither accept nor refuse a TCP connection from the host.
func Silent(ctx context.Context, targets []netip.AddrPort) map[netip.AddrPort]bool {
	silent := map[netip.AddrPort]bool{}
	var mu sync.Mutex
	var probes errgroup.Group
	probes.SetLimit(maxConcurrentProbes)
	for _, target := range targets {
		probes.Go(func() error {
			if reached, err := new(Routes).respondsWithin(ctx, target, silenceTimeout); err == nil && !reached {
				mu.Lock()
				defer mu.Unlock()
				silent[target] = true
			}
			return nil
		})
	}
	_ = probes.Wait() // no probe returns an error
	return silent
}
