package raftlog

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// A server that starts with an empty journal is catching up until it has everything that was
// committed. It may have acknowledged entries or cast votes that it no longer remembers, so
// it must not count towards any quorum meanwhile:
//
//   - It refuses Raft connections from servers that count it as a voter. A leader that is
//     refused demotes it, which takes a quorum of the other servers, and connects again.
//   - It starts no election, although old entries that it replays may name it as a voter.
//   - The leader promotes it only after it has accepted a voter's connections.

// noElection is the election timeout of a server that is catching up.
const noElection = 100 * 365 * 24 * time.Hour

var errCatchingUp = errors.New("the server is catching up and cannot vote")

// CatchingUp reports whether this server has yet to receive the journal from a leader,
// because it is new or because its replica is being rebuilt.
func (j *Journal) CatchingUp() bool { return j.catchingUp.Load() }

// Rebuilding reports whether this server is catching up after its journal was damaged.
func (j *Journal) Rebuilding() bool { return j.CatchingUp() && j.rebuilt.at != 0 }

// finishCatchUp lets this server vote again. Its replica must already have applied all
// writes up to a [Journal.ReadIndex].
func (j *Journal) finishCatchUp() error {
	if !j.CatchingUp() {
		return nil
	}
	// A read index does not cover configuration changes.
	leader := j.currentLeader()
	status, err := j.network.status(leader.id, leader.address, 0) // 0 requests no checksum
	if err != nil {
		return err
	}
	for j.raft.LastIndex() < status.LastIndex {
		if j.currentLeader() != leader {
			return raft.ErrLeadershipLost
		}
		select {
		case <-time.After(syncRetryInterval):
		case <-j.closed:
			return raft.ErrRaftShutdown
		}
	}
	// Replace noElection with the normal timeouts.
	err = j.reconfigure(func(c *raft.ReloadableConfig) {
		c.HeartbeatTimeout, c.ElectionTimeout = j.options.Heartbeat, j.options.Heartbeat
	})
	if err == nil {
		err = j.stable.Set([]byte(catchUpKey), nil)
	}
	if err != nil {
		return err
	}
	j.catchingUp.Store(false)
	j.log.Info("journal: this server has caught up with the leader")
	return nil
}

// reconfigure changes Raft's reloadable settings.
func (j *Journal) reconfigure(change func(*raft.ReloadableConfig)) error {
	j.reloadMu.Lock()
	defer j.reloadMu.Unlock()
	config := j.raft.ReloadableConfig()
	change(&config)
	return j.raft.ReloadConfig(config)
}

// demote makes a non-voter of a server that refused a connection because it is catching up. It does
// nothing unless this server is the leader.
func (j *Journal) demote(id string) {
	if j.leaderTerm.Load() == 0 || !j.demoting.CompareAndSwap(false, true) {
		return
	}
	j.spawn(func() {
		defer j.demoting.Store(false)
		if !j.isVoter(raft.ServerID(id)) {
			return
		}
		j.followers.forget(raft.ServerID(id))
		if err := j.waitConfigChange(j.ctx, j.raft.DemoteVoter(raft.ServerID(id), 0, enqueueTimeout)); err != nil {
			j.log.Warn("journal: cannot demote a server that has lost its replica", "server", id, "error", err)
			return
		}
		j.log.Warn("journal: a server has lost its replica and is a non-voter until it has caught up", "server", id)
	})
}

// isVoter reports whether id votes in this server's latest configuration.
func (j *Journal) isVoter(id raft.ServerID) bool {
	<-j.started
	return slices.Contains(j.voters(), id)
}
