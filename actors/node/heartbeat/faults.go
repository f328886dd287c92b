package heartbeat

import (
	"time"

	"github.com/troupe-sh/troupe/cluster/liveness"
)

const (
	// stalledAfter is how long a disk probe may take.
	stalledAfter = 5 * time.Second
	// toleratedBeats is for how many heartbeats a node may lack a leader, as in an election.
	toleratedBeats = 3
)

// Health is what a node observes of its disk and of its local replica of the cluster state.
type Health struct {
	DiskPending  time.Duration // how long the running probe of the data directory has taken
	DiskError    error
	Disconnected bool // the replica follows no leader
}

// detector derives a node's fault from one observation per heartbeat. The leader decides how
// long a fault must last.
type detector struct {
	responses                uint64 // the total number of responses from the leader, at the last heartbeat
	unanswered, disconnected int    // consecutive heartbeats
}

// observe returns the most serious current fault, or zero. responses counts all of the leader's responses.
func (d *detector) observe(h Health, responses uint64) liveness.Fault {
	d.unanswered++
	if responses != d.responses {
		d.unanswered, d.responses = 0, responses
	}
	// A disconnected replica is a fault of its own only while the leader responds.
	d.disconnected++
	if !h.Disconnected || d.unanswered > toleratedBeats {
		d.disconnected = 0
	}
	switch {
	case h.DiskError != nil:
		return liveness.Fault{Reason: liveness.DataDirectoryFailed, Detail: h.DiskError.Error()}
	case h.DiskPending >= stalledAfter:
		return liveness.Fault{Reason: liveness.DataDirectoryStalled}
	case d.unanswered > toleratedBeats:
		return liveness.Fault{Reason: liveness.UnreachableFromLeader}
	case d.disconnected > toleratedBeats:
		return liveness.Fault{Reason: liveness.ReplicaStale}
	}
	return liveness.Fault{}
}
