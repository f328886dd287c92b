package raftlog

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"
)

// A departing server (Options.Departing) is about to stop for good. The leader demotes it while it can still vote for
// that change, so that the remaining voters do not depend on it. It keeps replicating the log until it is removed.

func (j *Journal) isDeparting(id raft.ServerID) bool {
	return j.options.Departing != nil && j.options.Departing(string(id))
}

// demoteDeparting demotes the other departing voters. If this leader is departing too, it then transfers leadership,
// and the next leader demotes it. The last voter keeps its vote.
func (j *Journal) demoteDeparting() {
	voters := j.voters()
	departing := slices.DeleteFunc(slices.Clone(voters), func(id raft.ServerID) bool { return !j.isDeparting(id) })
	switch {
	case len(departing) == 0 || len(voters) == 1:
		return
	case len(departing) == 1 && departing[0] == j.id:
		ctx, cancel := context.WithTimeout(j.ctx, transferTimeout)
		defer cancel()
		if err := j.TransferLeadership(ctx); err != nil {
			j.log.Debug("journal: this server is departing, but is still the leader", "error", err)
		}
		return
	}
	const probeDisk = false
	statuses := j.pollServers(probeDisk, dialTimeout)
	canVote := func(id raft.ServerID) bool {
		status, responded := statuses[id]
		return id == j.id || responded && !status.CatchingUp
	}
	for _, id := range planDemotions(j.id, voters, departing, canVote) {
		if err := j.waitConfigChange(j.ctx, j.raft.DemoteVoter(id, 0, enqueueTimeout)); err != nil {
			j.log.Warn("journal: cannot demote a server", "server", string(id), "error", err)
			return
		}
		j.log.Info("journal: a server is no longer a voter", "server", string(id), "departing", slices.Contains(departing, id))
	}
}

// planDemotions returns the order in which to demote the departing voters, except for leader. If the remaining voters
// would have no quorum, those that cannot vote go first. Autopilot promotes these again when they return.
func planDemotions(leader raft.ServerID, voters, departing []raft.ServerID, canVote func(raft.ServerID) bool) (order []raft.ServerID) {
	var working, failed []raft.ServerID
	for _, id := range voters {
		switch {
		case canVote(id):
			working = append(working, id)
		case slices.Contains(departing, id):
			order = append(order, id) // this cannot cost the quorum
		default:
			failed = append(failed, id)
		}
	}
	remaining := len(working)
	for _, id := range working {
		if id == leader || !slices.Contains(departing, id) {
			continue
		}
		remaining--
		for len(failed) >= remaining { // remaining includes leader, so it is positive
			order = append(order, failed[0])
			failed = failed[1:]
		}
		order = append(order, id)
	}
	return order
}
