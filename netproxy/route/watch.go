package route

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/heard"
	"github.com/troupe-sh/troupe/netproxy/pathset"
)

// receiveBuffer holds the burst of notifications when the node starts many pods.
const receiveBuffer = 4 << 20

// Watch implements [netproxy.Routes]. It runs a goroutine until stop is called.
func (r *Routes) Watch(changed func()) (stop func(), err error) {
	conn, err := netlink.Dial(unix.NETLINK_ROUTE, &netlink.Config{NetNS: r.ns})
	if err != nil {
		return nil, fmt.Errorf("watch routes: %w", err)
	}
	err = conn.SetReadBuffer(receiveBuffer)
	groups := []uint32{unix.RTNLGRP_IPV4_ROUTE, unix.RTNLGRP_IPV4_IFADDR, unix.RTNLGRP_LINK, unix.RTNLGRP_NEIGH}
	if r.dualStack() {
		groups = append(groups, unix.RTNLGRP_IPV6_ROUTE, unix.RTNLGRP_IPV6_IFADDR)
	}
	for _, group := range groups {
		err = errors.Join(err, conn.JoinGroup(group))
	}
	if err != nil {
		return nil, fmt.Errorf("watch routes: %w", errors.Join(err, conn.Close()))
	}
	return heard.Follow(conn, r.isRelevant, changed), nil
}

// The sizes of the headers before a message's attributes, in bytes
// (linux/rtnetlink.h, if_addr.h, neighbour.h).
const (
	ifinfomsg = 16
	rtmsg     = 12
	ifaddrmsg = 8
	ndmsg     = 12
)

// isRelevant reports whether m can affect the result of Read or Links. It ignores the frequent changes to
// the links and neighbours of local pods.
func (r *Routes) isRelevant(m netlink.Message) bool {
	data := m.Data
	switch m.Header.Type {
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		if len(data) < rtmsg {
			return false
		}
		// In struct rtmsg, byte 0 is the family, 1 the prefix length, 4 the table and 5 the protocol.
		isDefault := data[0] == unix.AF_INET && data[1] == 0 && data[4] == unix.RT_TABLE_MAIN
		return data[5] == Protocol || isDefault
	case unix.RTM_NEWADDR, unix.RTM_DELADDR:
		// In struct ifaddrmsg, byte 0 is the family and 3 the scope. The link's index starts at byte 4, as in ndmsg.
		if len(data) >= ifaddrmsg && data[0] == unix.AF_INET6 { // including lo: ::1 appears and disappears when IPv6 is switched on and off
			return data[3] != unix.RT_SCOPE_LINK
		}
		const lo = 1 // always the first link of its network namespace
		return len(data) >= ifaddrmsg && binary.NativeEndian.Uint32(data[4:]) != lo
	case unix.RTM_NEWNEIGH, unix.RTM_DELNEIGH:
		return len(data) >= ndmsg && r.tunnelIndex.Load() != 0 && binary.NativeEndian.Uint32(data[4:]) == uint32(r.tunnelIndex.Load())
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		if len(data) < ifinfomsg {
			return false
		}
		ad, err := netlink.NewAttributeDecoder(data[ifinfomsg:])
		for err == nil && ad.Next() {
			if ad.Type() == unix.IFLA_IFNAME {
				return ad.String() == pathset.TunnelName || !isPodLink(ad.String())
			}
		}
	}
	return false
}
