package raftlog

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// progressTracker records the followers' AppendEntries responses, to confirm leadership for
// linearizable reads. Raft's VerifyLeader is not sufficient: it counts non-voters, and responses that
// were in flight before the call, which a paused leader finds in its sockets. So VerifyLeader only
// triggers the heartbeats, and the quorum is counted here.
type progressTracker struct {
	mu      sync.Mutex
	readID  uint64 // counts the leadership checks
	byID    map[raft.ServerID]followerProgress
	changed chan struct{} // closed and replaced on each response
}

type followerProgress struct {
	term        uint64 // of the last response
	readID      uint64 // latest read ID when the acknowledged request was sent
	lastContact time.Time
	// The last entry that the follower has stored for this leader.
	matchIndex, matchTerm uint64
}

func newProgressTracker() *progressTracker {
	return &progressTracker{byID: make(map[raft.ServerID]followerProgress), changed: make(chan struct{})}
}

// nextReadID starts a leadership check. Only responses to requests sent afterwards count for it.
func (p *progressTracker) nextReadID() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readID++
	return p.readID
}

func (p *progressTracker) lastReadID() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.readID
}

// recordResponse records a response from a follower that has seen no higher term.
func (p *progressTracker) recordResponse(id raft.ServerID, readID uint64, req *raft.AppendEntriesRequest, success bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	progress := p.byID[id]
	if req.Term < progress.term {
		return
	}
	if req.Term > progress.term {
		progress = followerProgress{term: req.Term}
	}
	progress.readID = max(progress.readID, readID)
	progress.lastContact = time.Now()
	if success && !isHeartbeat(req) { // a heartbeat carries no log position
		index, term := req.PrevLogEntry, req.PrevLogTerm
		if n := len(req.Entries); n > 0 {
			index, term = req.Entries[n-1].Index, req.Entries[n-1].Term
		}
		if index >= progress.matchIndex {
			progress.matchIndex, progress.matchTerm = index, term
		}
	}
	p.byID[id] = progress
	p.wakeLocked()
}

// forget drops what a follower has acknowledged, because it has lost its log.
func (p *progressTracker) forget(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.byID, id)
}

// wakeWaiters makes waitForQuorum check again.
func (p *progressTracker) wakeWaiters() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wakeLocked()
}

func (p *progressTracker) wakeLocked() {
	close(p.changed)
	p.changed = make(chan struct{})
}

// get returns a follower's progress, and whether it has responded in term.
func (p *progressTracker) get(id raft.ServerID, term uint64) (followerProgress, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	progress, ok := p.byID[id]
	return progress, ok && progress.term == term
}

// waitForQuorum blocks until a majority of the voters, counting self, has acknowledged a request sent
// in term after readID was issued. It calls voters after each response, and stops on its error.
func (p *progressTracker) waitForQuorum(ctx context.Context, readID, term uint64, self raft.ServerID, voters func() ([]raft.ServerID, error)) error {
	for {
		p.mu.Lock()
		changed := p.changed
		p.mu.Unlock()
		ids, err := voters()
		if err != nil {
			return err
		}
		acks := 0
		for _, id := range ids {
			progress, responded := p.get(id, term)
			acknowledged := responded && progress.readID >= readID
			if id == self || acknowledged {
				acks++
			}
		}
		if acks > len(ids)/2 {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
