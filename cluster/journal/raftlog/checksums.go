package raftlog

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// This file detects a replica that has silently diverged, like etcd's corruption check: servers compare
// the checksums of their states after the same log entry.

// checksumsKept is for how many recent log entries a server can report its checksum.
const checksumsKept = 8192

// checksums remembers the state's checksum after each recently applied entry.
type checksums struct {
	mu     sync.Mutex
	last   indexedChecksum
	recent [checksumsKept]indexedChecksum // by index modulo the length
}

type indexedChecksum struct{ index, sum uint64 }

func (c *checksums) add(index, sum uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = indexedChecksum{index, sum}
	c.recent[index%checksumsKept] = c.last
}

func (c *checksums) latest() indexedChecksum {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last
}

// at returns the checksum after entry index, or 0 if it is unknown.
func (c *checksums) at(index uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if known := c.recent[index%checksumsKept]; known.index == index {
		return known.sum
	}
	return 0
}

// Diverged delivers an error when a majority of the voters agree on a checksum that differs
// from this replica's. The caller must close the journal; the next [Open] rebuilds it.
func (j *Journal) Diverged() <-chan error { return j.diverged }

// compareChecksums periodically compares this replica with those of the voters.
func (j *Journal) compareChecksums() {
	pause := func(d time.Duration) bool {
		select {
		case <-time.After(d):
			return true
		case <-j.closed:
			return false
		}
	}
	for pause(j.options.CompareInterval) {
		local := j.fsm.checksums.latest()
		if local.index == 0 || j.CatchingUp() {
			continue
		}
		if !pause(j.options.Heartbeat / 2) { // followers apply an entry after the leader
			return
		}
		outvoted := !j.checkAgainstVoters(local)
		if !outvoted {
			continue
		}
		// The flag makes the next Open rebuild it.
		if err := j.stable.Set([]byte(divergedKey), []byte("true")); err == nil { // otherwise the journal is closed
			j.diverged <- fmt.Errorf("the replica's checksum after log entry %d differs from that of a majority of the servers: the agent stops, and rebuilds the replica when it starts again", local.index)
		}
		return
	}
}

// checkAgainstVoters returns false if a majority of the voters agree on another checksum than own.
func (j *Journal) checkAgainstVoters(own indexedChecksum) bool {
	votes := map[uint64]int{} // how many other voters report each checksum
	voters := 0
	for _, s := range j.configuredServers() {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == j.id {
			continue
		}
		status, err := j.network.status(string(s.ID), string(j.resolveAddress(s.ID, s.Address)), own.index)
		if err != nil || status.Checksum == 0 {
			continue
		}
		votes[status.Checksum]++
		if status.Checksum != own.sum {
			j.log.Error("journal: the replicas of two servers differ", "server", string(s.ID), "index", own.index)
		}
	}
	if len(votes) == 0 {
		return true // nothing to compare with
	}
	delete(votes, own.sum)
	j.checksumMismatch.Store(len(votes) > 0)
	for _, n := range votes {
		if n > voters/2 {
			return false
		}
	}
	return true
}
