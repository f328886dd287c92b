package raftlog

import (
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Raft limits a request by its number of entries, and gives it one deadline whatever its size. This file limits
// requests by size, and lets them take as long as they make progress.

const (
	maxAppendBytes = 1 << 20  // in one request, unless it has a single entry
	progressBytes  = 32 << 10 // must be sent within each timeout
)

// limitEntries returns the leading entries that fit in one request.
func limitEntries(entries []*raft.Log) []*raft.Log {
	size := 0
	for i, entry := range entries {
		size += len(entry.Data)
		if size > maxAppendBytes && i > 0 {
			return entries[:i]
		}
	}
	return entries
}

// progressConn postpones its deadline while the peer accepts data. Like all of Raft's outgoing connections, it
// serves one request at a time.
type progressConn struct {
	net.Conn
	timeout  time.Duration
	deadline time.Time
}

// SetDeadline implements [net.Conn].
func (c *progressConn) SetDeadline(t time.Time) error {
	c.deadline = t
	return c.Conn.SetDeadline(t)
}

// Write implements [net.Conn].
func (c *progressConn) Write(data []byte) (written int, _ error) {
	for chunk := range slices.Chunk(data, progressBytes) {
		n, err := c.Conn.Write(chunk)
		written += n
		// A snapshot starts with a later deadline, which leaves the follower time to load it.
		if next := time.Now().Add(c.timeout); err == nil && next.After(c.deadline) {
			err = c.SetDeadline(next)
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
