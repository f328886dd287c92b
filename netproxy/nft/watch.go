package nft

import (
	"errors"
	"fmt"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/netproxy/heard"
)

// Watch implements [netproxy.Table] and [netproxy.Filter]. It runs a goroutine until stop is called.
func (s *socket) Watch(changed func()) (stop func(), err error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: s.ns})
	if err != nil {
		return nil, fmt.Errorf("watch nftables: %w", err)
	}
	if err := errors.Join(setBuffers(conn), conn.JoinGroup(unix.NFNLGRP_NFTABLES)); err != nil {
		return nil, fmt.Errorf("watch nftables: %w", errors.Join(err, conn.Close()))
	}
	return heard.Follow(conn, s.isForeignChange, changed), nil
}

// isForeignChange reports whether m is a change to the table by another program. The first attribute of
// each message about a table or its content is the table's name.
func (s *socket) isForeignChange(m netlink.Message) bool {
	// The high byte of the type is the subsystem, and the low byte the operation. NEWGEN only ends a transaction.
	isObjectChange := m.Header.Type>>8 == unix.NFNL_SUBSYS_NFTABLES && m.Header.Type&0xff != unix.NFT_MSG_NEWGEN
	if !isObjectChange || len(m.Data) < nfgenmsgLen || m.Data[0] != s.family.number() { // the data begins with the family
		return false
	}
	ad, err := netlink.NewAttributeDecoder(m.Data[nfgenmsgLen:])
	if err != nil || !ad.Next() || ad.Type() != unix.NFTA_TABLE_NAME || ad.String() != s.name {
		return false
	}
	return !s.isOwnPort(m.Header.PID)
}
