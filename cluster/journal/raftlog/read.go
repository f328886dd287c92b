package raftlog

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// This file implements linearizable reads with Raft's ReadIndex protocol. The leader confirms with a
// quorum that it still leads, and returns its sequence number. The reader then waits until its local
// replica (the hub) has reached that number.

const (
	readIndexTimeout    = 5 * time.Second
	leaderCheckInterval = 100 * time.Millisecond // while waiting for the leader's response
	syncRetryInterval   = 50 * time.Millisecond
)

// Barrier implements [journal.Journal].
func (j *Journal) Barrier(ctx context.Context) error {
	err := j.awaitFuture(ctx, j.raft.Barrier(enqueueTimeout))
	if err == nil || ctx.Err() != nil {
		return err
	}
	return fmt.Errorf("%w: %w", journal.ErrNotLeader, err)
}

// VerifyLeader implements [journal.Journal].
func (j *Journal) VerifyLeader(ctx context.Context) error {
	_, err := j.leaderReads.readIndex(ctx, journal.ErrNotLeader)
	return err
}

// ReadIndex implements [journal.Journal]. Followers forward the request to the leader.
func (j *Journal) ReadIndex(ctx context.Context) (uint64, error) {
	// Concurrent readers share one round trip. The error argument is the result if the journal is closed.
	if j.raft.State() == raft.Leader {
		return j.leaderReads.readIndex(ctx, journal.ErrNotLeader)
	}
	return j.followerReads.readIndex(ctx, journal.ErrNotLeader)
}

// Settled is closed once the replica has applied everything committed before Open. That needs a quorum.
func (j *Journal) Settled() <-chan struct{} { return j.synced }

// Recalled reports whether startup restored the previous run's state from disk. That state may be
// stale, like a partitioned server's.
func (j *Journal) Recalled() bool { return j.replayed }

// initialSync retries until the replica is up to date, and then closes the channel of Settled.
func (j *Journal) initialSync() {
	for {
		seq, err := j.ReadIndex(j.ctx)
		if err == nil {
			err = j.Hub().Reached(j.ctx, seq)
		}
		if err == nil {
			err = j.finishCatchUp()
		}
		if err == nil {
			close(j.synced)
			return
		}
		select {
		case <-time.After(syncRetryInterval):
		case <-j.closed:
			return
		}
	}
}

// confirmReadIndex confirms with a quorum that this server is the leader at some time after the call,
// and returns a sequence number that covers all writes acknowledged before the call.
func (j *Journal) confirmReadIndex() (uint64, error) {
	ctx, cancel := context.WithTimeout(j.ctx, readIndexTimeout)
	defer cancel()
	if j.resigned() {
		return 0, fmt.Errorf("%w: %w", journal.ErrNotLeader, errDiskStalled)
	}
	term := j.leaderTerm.Load()
	if term == 0 {
		// Not the leader, or newly elected: earlier commits may not be applied yet.
		if err := j.awaitFuture(ctx, j.raft.Barrier(enqueueTimeout)); err != nil {
			return 0, fmt.Errorf("%w: %w", journal.ErrNotLeader, err)
		}
		return j.Hub().Seq(), nil
	}
	// Raft's VerifyLeader counts non-voters, and responses that were in flight before the call. So it only triggers
	// the heartbeats, and waitForQuorum counts the voters that respond to a request sent after readID.
	readID := j.followers.nextReadID()
	err := j.triggerHeartbeats(ctx)
	if err == nil {
		err = j.followers.waitForQuorum(ctx, readID, term, j.id, func() ([]raft.ServerID, error) {
			if j.leaderTerm.Load() != term {
				return nil, raft.ErrLeadershipLost
			}
			return j.voters(), nil
		})
	}
	// If re-elected, this server may not have applied the intervening terms yet. Check Raft's own state
	// too: it changes before this server votes for another, and j.leaderTerm only afterwards.
	if err == nil {
		stillLeads := j.leaderTerm.Load() == term && j.raft.State() == raft.Leader && j.raft.CurrentTerm() == term
		if !stillLeads {
			err = raft.ErrLeadershipLost
		}
	}
	if err != nil {
		return 0, fmt.Errorf("%w: %w", journal.ErrNotLeader, err)
	}
	return j.Hub().Seq(), nil
}

// triggerHeartbeats makes Raft send heartbeats now. If its main loop is waiting for the disk,
// the periodic heartbeats confirm the leader instead, so that reads and leases outlast a stall.
func (j *Journal) triggerHeartbeats(ctx context.Context) error {
	if j.pendingWrite() >= slowWrite {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, slowWrite)
	defer cancel()
	if err := j.awaitFuture(ctx, j.raft.VerifyLeader()); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

func (j *Journal) voters() []raft.ServerID {
	var ids []raft.ServerID
	for _, s := range j.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// otherVoters counts the voters other than this server.
func (j *Journal) otherVoters() int {
	n := 0
	for _, id := range j.voters() {
		if id != j.id {
			n++
		}
	}
	return n
}

// leaderConnCache keeps one idle connection to the leader for read index requests.
type leaderConnCache struct {
	mu     sync.Mutex
	conn   net.Conn
	to     leaderInfo
	closed bool
}

func (a *leaderConnCache) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	if a.conn != nil {
		a.conn.Close()
		a.conn = nil
	}
}

// take removes and returns the cached connection, or nil if there is none to that leader.
func (a *leaderConnCache) take(to leaderInfo) net.Conn {
	a.mu.Lock()
	defer a.mu.Unlock()
	conn := a.conn
	a.conn = nil
	if conn != nil && a.to != to {
		conn.Close()
		return nil
	}
	return conn
}

func (a *leaderConnCache) put(conn net.Conn, to leaderInfo) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		conn.Close()
		return
	}
	a.conn, a.to = conn, to
}

// forwardReadIndex requests the leader's read index. If the leader is replaced before it responds, as
// when it is paused, the request goes to the new leader.
func (j *Journal) forwardReadIndex() (uint64, error) {
	for {
		leader := j.currentLeader()
		if leader.id == string(j.id) {
			return j.confirmReadIndex()
		}
		seq, err := j.readIndexFrom(leader)
		if err == nil || !j.leaderChanged(leader) {
			return seq, err
		}
	}
}

// leaderChanged reports whether a leader is known and differs from the given one.
func (j *Journal) leaderChanged(from leaderInfo) bool {
	current := j.currentLeader()
	return current.id != "" && current != from
}

// readIndexFrom queries the leader over the cached connection, or else over a new one.
func (j *Journal) readIndexFrom(leader leaderInfo) (uint64, error) {
	if leader.id == "" || j.network == nil {
		return 0, fmt.Errorf("%w: no leader is known", journal.ErrNotLeader)
	}
	var reply response
	err := errors.New("no request was sent")
	conn := j.leaderConn.take(leader)
	if conn != nil {
		if reply, err = j.requestReadIndex(conn, leader); err != nil {
			conn.Close() // it may have broken while idle; redial below
		}
	}
	if err != nil && !j.leaderChanged(leader) {
		conn, _, err = j.network.connect(leader.address, handshake{To: leader.id, Purpose: purposeRead}, dialTimeout)
		if err == nil {
			if reply, err = j.requestReadIndex(conn, leader); err != nil {
				conn.Close()
			}
		}
	}
	if err == nil {
		j.leaderConn.put(conn, leader)
		if reply.Refused != "" {
			err = errors.New(reply.Refused)
		}
	}
	if err != nil {
		return 0, fmt.Errorf("%w: query server %s at %s: %w", journal.ErrNotLeader, leader.id, leader.address, err)
	}
	return reply.Seq, nil
}

// requestReadIndex sends one request, and aborts it if the leader changes.
func (j *Journal) requestReadIndex(conn net.Conn, leader leaderInfo) (response, error) {
	done := make(chan struct{})
	defer close(done)
	go func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(leaderCheckInterval):
			}
			if j.leaderChanged(leader) {
				_ = conn.SetDeadline(time.Now()) // fails only if conn is already closed
				return
			}
		}
	}()
	return readIndexRoundTrip(conn)
}

func readIndexRoundTrip(conn net.Conn) (response, error) {
	var reply response
	if err := conn.SetDeadline(time.Now().Add(readIndexTimeout)); err != nil {
		return reply, err
	}
	if _, err := conn.Write([]byte{1}); err != nil { // any byte is a request
		return reply, err
	}
	err := readMessage(conn, &reply)
	return reply, err
}
