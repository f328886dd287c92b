package raftlog

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// peers is what a leader knows of its followers from their answers. raft's own
// VerifyLeader counts the answers of servers without a vote, and those that
// were on their way before it was asked (a leader that was frozen finds them
// in its sockets); so it triggers the heartbeats, and the counting is done
// here.
type peers struct {
	mu     sync.Mutex
	ticket uint64
	known  map[raft.ServerID]peer
	news   chan struct{} // closed at the next answer
}

// peer is one follower.
type peer struct {
	term   uint64    // in which it was heard
	ticket uint64    // the last one given before it was sent what it answered
	heard  time.Time // when it answered
	// What it has on disk, of what this leader sent.
	index, indexTerm uint64
}

func newPeers() *peers {
	return &peers{known: make(map[raft.ServerID]peer), news: make(chan struct{})}
}

// next gives out a ticket: answers that count for it are to what is sent from
// now on.
func (p *peers) next() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ticket++
	return p.ticket
}

// last is the ticket given out last.
func (p *peers) last() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ticket
}

// hear takes the answer of a follower that knows no later leader.
func (p *peers) hear(id raft.ServerID, ticket uint64, req *raft.AppendEntriesRequest, success bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	one := p.known[id]
	if req.Term < one.term {
		return
	}
	if req.Term > one.term {
		one = peer{term: req.Term}
	}
	one.ticket = max(one.ticket, ticket)
	one.heard = time.Now()
	if success && req.PrevLogEntry > 0 { // a heartbeat speaks of no entry
		index, term := req.PrevLogEntry, req.PrevLogTerm
		if n := len(req.Entries); n > 0 {
			index, term = req.Entries[n-1].Index, req.Entries[n-1].Term
		}
		if index >= one.index {
			one.index, one.indexTerm = index, term
		}
	}
	p.known[id] = one
	p.tell()
}

// forget drops what a follower has acknowledged, because it has lost its log.
func (p *peers) forget(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.known, id)
}

// poke lets those who wait in confirmed look again.
func (p *peers) poke() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tell()
}

func (p *peers) tell() {
	close(p.news)
	p.news = make(chan struct{})
}

// get returns what id said in a term.
func (p *peers) get(id raft.ServerID, term uint64) (peer, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	one, ok := p.known[id]
	return one, ok && one.term == term
}

// confirmed returns nil once a majority of voters has followed the leader self
// of term after ticket was given out; voters is asked again at each answer, and
// ends the wait with its error.
func (p *peers) confirmed(ctx context.Context, ticket, term uint64, self raft.ServerID, voters func() ([]raft.ServerID, error)) error {
	for {
		p.mu.Lock()
		news := p.news
		p.mu.Unlock()
		ids, err := voters()
		if err != nil {
			return err
		}
		votes := 0
		for _, id := range ids {
			if one, ok := p.get(id, term); id == self || ok && one.ticket >= ticket {
				votes++
			}
		}
		if votes > len(ids)/2 {
			return nil
		}
		select {
		case <-news:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
