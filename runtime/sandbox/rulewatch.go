package sandbox

import (
	"context"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// ruleWatchPause limits the work if another program also keeps moving its rule to the front.
const ruleWatchPause = 10 * time.Millisecond

// watchRules calls changed when a routing rule is deleted, or another program adds one. It runs a goroutine until stop is called.
func watchRules(changed func()) (stop func(), err error) {
	const groups = 1<<(unix.RTNLGRP_IPV4_RULE-1) | 1<<(unix.RTNLGRP_IPV6_RULE-1)
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{Groups: groups})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			all, err := conn.Receive()
			if ctx.Err() != nil {
				return
			}
			if err != nil || slices.ContainsFunc(all, affectsOwnRules) { // an error means that notifications were lost
				changed()
				time.Sleep(ruleWatchPause)
			}
		}
	}()
	return func() {
		cancel()
		_ = conn.Close() // a netlink socket has no unsent data to lose
		<-done
	}, nil
}

func affectsOwnRules(m netlink.Message) bool {
	return m.Header.Type == unix.RTM_DELRULE || isForeignRule(m)
}

func isForeignRule(m netlink.Message) bool {
	const headerLen = 12 // of struct fib_rule_hdr
	ad, err := netlink.NewAttributeDecoder(m.Data[min(headerLen, len(m.Data)):])
	for err == nil && ad.Next() {
		if ad.Type() == unix.FRA_PROTOCOL {
			return ad.Uint8() != routeProtocol
		}
	}
	return true
}
