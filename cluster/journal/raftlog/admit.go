package raftlog

import (
	"net"
	"time"
)

// Peer is the server at the other end of a connection.
type Peer struct {
	ID      string
	Address string
	Claim   string // its Options.Claim; empty before it has responded, and from earlier releases
	Leads   bool   // it opened the connection as the leader of this journal's history
}

// admitted returns conn, whose reads fail once Options.Admit rejects peer.
func (l *streamLayer) admitted(conn net.Conn, peer Peer) net.Conn {
	return admittedConn{conn, func() error { return l.admit(peer) }}
}

type admittedConn struct {
	net.Conn
	admit func() error
}

// Read implements [net.Conn].
func (c admittedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if rejected := c.admit(); rejected != nil {
		return 0, rejected
	}
	return n, err
}

func (j *Journal) admit(peer Peer) error {
	if j.options.Admit == nil || peer.Address == "" || peer.ID == j.ID() { // earlier releases send no address
		return nil
	}
	return j.options.Admit(peer)
}

func (g handshake) peer() Peer { return Peer{g.From, g.Address, g.Claim, g.Leads} }

// CallerAddress returns the address of the server that has opened conn, a connection of a
// [Stream] without a journal; "" if the server does not send it.
func CallerAddress(conn net.Conn) string {
	var from handshake
	if conn.SetDeadline(time.Now().Add(dialTimeout)) != nil || receive(conn, &from) != nil {
		return ""
	}
	return from.Address
}
