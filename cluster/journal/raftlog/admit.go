package raftlog

import (
	"net"
	"time"
)

// This file applies Options.Admit, with which the caller can reject a Raft peer, such as a superseded copy
// of a server. The check runs on every read, so it also cuts off open connections.

// Peer is the server at the other end of a connection.
type Peer struct {
	ID      string
	Address string
	Claim   string // distinguishes copies of a server; empty before it has responded, and from earlier releases
	Leads   bool   // it opened the connection as the Raft leader
}

// withAdmitCheck returns conn, whose reads fail once Options.Admit rejects peer.
func (l *streamLayer) withAdmitCheck(conn net.Conn, peer Peer) net.Conn {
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

// CallerAddress reads the handshake of an incoming [Stream] connection while no journal is open. It
// returns the dialing server's advertised address, or "" if that server sends none.
func CallerAddress(conn net.Conn) string {
	if err := conn.SetDeadline(time.Now().Add(dialTimeout)); err != nil {
		return ""
	}
	var from handshake
	if err := readMessage(conn, &from); err != nil {
		return ""
	}
	return from.Address
}
