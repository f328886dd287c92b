package raftlog

import (
	"net"

	"github.com/hashicorp/raft"
)

// A server that gets its vote needs new connections, whose handshake names it as a voter. Opening one takes several
// round trips, and the server counts towards the leader's quorum immediately. So that a distant server does not make
// the leader step down, the connections are opened before the promotion.

// connectionsPerFollower is one for heartbeats, and one for entries.
const connectionsPerFollower = 2

// preparePromotion opens a voter's connections to a non-voter. It fails while that server is catching up.
func (l *streamLayer) preparePromotion(id raft.ServerID, address raft.ServerAddress) error {
	const voter = true
	target := poolKey(id, address, voter)
	for conn := l.takePrepared(target); conn != nil; conn = l.takePrepared(target) {
		conn.Close() // left from a promotion that failed
	}
	for range connectionsPerFollower {
		conn, _, err := l.connect(string(address), handshake{To: string(id), Purpose: purposeRaft, Voter: voter}, dialTimeout)
		if err != nil {
			return err
		}
		l.mu.Lock()
		l.prepared[target] = append(l.prepared[target], conn)
		l.mu.Unlock()
	}
	return nil
}

// takePrepared removes and returns a connection from preparePromotion, or nil.
func (l *streamLayer) takePrepared(target raft.ServerAddress) net.Conn {
	l.mu.Lock()
	defer l.mu.Unlock()
	conns := l.prepared[target]
	if len(conns) == 0 {
		return nil
	}
	l.prepared[target] = conns[1:]
	return conns[0]
}
