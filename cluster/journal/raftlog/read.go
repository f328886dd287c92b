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

const (
	askTime     = 5 * time.Second        // the leader has to answer a question
	movedEvery  = 100 * time.Millisecond // whether another leads is looked at, while one does not answer
	settlePause = 50 * time.Millisecond
)

// Barrier implements [journal.Journal].
func (j *Journal) Barrier(ctx context.Context) error {
	err := j.wait(ctx, j.raft.Barrier(enqueueTime))
	if err == nil || ctx.Err() != nil {
		return err
	}
	return fmt.Errorf("%w: %w", journal.ErrNotLeader, err)
}

// VerifyLeader implements [journal.Journal].
func (j *Journal) VerifyLeader(ctx context.Context) error {
	_, err := j.verify.join(ctx, journal.ErrNotLeader)
	return err
}

// ReadIndex implements [journal.Journal], on every server: those that do not
// lead ask the one that does.
func (j *Journal) ReadIndex(ctx context.Context) (uint64, error) {
	if j.raft.State() == raft.Leader {
		return j.verify.join(ctx, journal.ErrNotLeader)
	}
	return j.asks.join(ctx, journal.ErrNotLeader)
}

// Settled is closed when this server's replica shows everything that was
// committed before it was opened. That takes a majority of the voters.
func (j *Journal) Settled() <-chan struct{} { return j.settled }

// Recalled tells whether the replica began with what this server knew when it
// last ran: as good as that of a server that has been cut off since.
func (j *Journal) Recalled() bool { return j.recalled }

func (j *Journal) settle() {
	for {
		seq, err := j.ReadIndex(j.stopped)
		if err == nil {
			err = j.Hub().Reached(j.stopped, seq)
		}
		if err == nil {
			err = j.finishCatchUp()
		}
		if err == nil {
			close(j.settled)
			return
		}
		select {
		case <-time.After(settlePause):
		case <-j.closed:
			return
		}
	}
}

// askVoters proves that this server leads at some moment after the call, and
// returns the number that covers all that was acknowledged before it.
func (j *Journal) askVoters() (uint64, error) {
	ctx, cancel := context.WithTimeout(j.stopped, askTime)
	defer cancel()
	if j.resigned() {
		return 0, fmt.Errorf("%w: %w", journal.ErrNotLeader, errDiskStalled)
	}
	term := j.term.Load()
	if term == 0 {
		// Not leading, or only just: what was committed before may not show yet.
		if err := j.wait(ctx, j.raft.Barrier(enqueueTime)); err != nil {
			return 0, fmt.Errorf("%w: %w", journal.ErrNotLeader, err)
		}
		return j.Hub().Seq(), nil
	}
	ticket := j.peers.next()
	err := j.triggerHeartbeats(ctx)
	if err == nil {
		err = j.peers.confirmed(ctx, ticket, term, j.id, func() ([]raft.ServerID, error) {
			if j.term.Load() != term {
				return nil, raft.ErrLeadershipLost
			}
			return j.voters(), nil
		})
	}
	// A later term of this server may not show yet what came between. Raft's own state
	// changes before this server votes for another, and j.term only afterwards.
	if err == nil && (j.term.Load() != term || j.raft.State() != raft.Leader || j.raft.CurrentTerm() != term) {
		err = raft.ErrLeadershipLost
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
	if err := j.wait(ctx, j.raft.VerifyLeader()); !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	return nil
}

// voters are the ids of those who vote.
func (j *Journal) voters() []raft.ServerID {
	var ids []raft.ServerID
	for _, s := range j.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// otherVoters is how many there are beside this server.
func (j *Journal) otherVoters() int {
	n := 0
	for _, id := range j.voters() {
		if id != j.id {
			n++
		}
	}
	return n
}

// asker is a connection to the leader that questions go over.
type asker struct {
	mu     sync.Mutex
	conn   net.Conn
	to     leader
	closed bool
}

func (a *asker) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closed = true
	if a.conn != nil {
		a.conn.Close()
		a.conn = nil
	}
}

// take returns the connection to a leader, if there is one, and takes it away.
func (a *asker) take(to leader) net.Conn {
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

func (a *asker) give(conn net.Conn, to leader) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		conn.Close()
		return
	}
	a.conn, a.to = conn, to
}

// askLeader asks the leader for its read index. One that is followed by another
// before it answers, as when it is frozen, is not waited for.
func (j *Journal) askLeader() (uint64, error) {
	for {
		to := j.leads()
		if to.id == string(j.id) {
			return j.askVoters()
		}
		seq, err := j.askServer(to)
		if err == nil || !j.moved(to) {
			return seq, err
		}
	}
}

// moved tells whether another server than that one is known to lead.
func (j *Journal) moved(from leader) bool {
	now := j.leads()
	return now.id != "" && now != from
}

func (j *Journal) askServer(to leader) (uint64, error) {
	if to.id == "" || j.layer == nil {
		return 0, fmt.Errorf("%w: no leader is known", journal.ErrNotLeader)
	}
	var reply answer
	err := errors.New("no request was sent")
	conn := j.asker.take(to)
	if conn != nil {
		if reply, err = j.ask(conn, to); err != nil {
			conn.Close() // it broke while nobody looked, perhaps
		}
	}
	if err != nil && !j.moved(to) {
		if conn, _, err = j.layer.connect(to.address, greeting{To: to.id, Purpose: purposeRead}, dialTime); err == nil {
			if reply, err = j.ask(conn, to); err != nil {
				conn.Close()
			}
		}
	}
	if err == nil {
		j.asker.give(conn, to)
		if reply.Refused != "" {
			err = errors.New(reply.Refused)
		}
	}
	if err != nil {
		return 0, fmt.Errorf("%w: query server %s at %s: %w", journal.ErrNotLeader, to.id, to.address, err)
	}
	return reply.Seq, nil
}

// ask waits for an answer for as long as nobody else leads.
func (j *Journal) ask(conn net.Conn, of leader) (answer, error) {
	answered := make(chan struct{})
	defer close(answered)
	go func() {
		for {
			select {
			case <-answered:
				return
			case <-time.After(movedEvery):
			}
			if j.moved(of) {
				_ = conn.SetDeadline(time.Now()) // one that is closed needs none
				return
			}
		}
	}()
	return ask(conn)
}

func ask(conn net.Conn) (answer, error) {
	var reply answer
	if err := conn.SetDeadline(time.Now().Add(askTime)); err != nil {
		return reply, err
	}
	if _, err := conn.Write([]byte{1}); err != nil {
		return reply, err
	}
	return reply, receive(conn, &reply)
}
