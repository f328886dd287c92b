package raftlog

import "github.com/hashicorp/raft"

// This file corrects two of the Raft library's rules for granting a vote.

// singleVoteStore limits a server to one vote per term. The library stores the address of the candidate,
// and repeats the vote for any request from that address, which another server can have after a restart.
// No candidate needs the repetition, because each of its attempts has a new term.
type singleVoteStore struct{ raft.StableStore }

const voteCandidateKey = "LastVoteCand"

// Get implements [raft.StableStore]. The candidate that it returns matches no address.
func (s singleVoteStore) Get(key []byte) ([]byte, error) {
	value, err := s.StableStore.Get(key)
	if string(key) == voteCandidateKey && value != nil {
		value = []byte("voted")
	}
	return value, err
}

// forwardRPCs passes incoming RPCs to Raft until the transport is closed.
func (j *Journal) forwardRPCs(from <-chan raft.RPC, to chan<- raft.RPC) {
	for {
		var rpc raft.RPC
		select {
		case rpc = <-from:
		case <-j.network.closed:
			return
		}
		switch request := rpc.Command.(type) {
		case *raft.AppendEntriesRequest:
			if !isHeartbeat(request) {
				stored := min(request.PrevLogEntry, j.raft.LastIndex()) + uint64(len(request.Entries))
				j.backlogs.recordAppend(j.id, stored, request.LeaderCommitIndex)
			}
		case *raft.InstallSnapshotRequest:
			rpc.Reader = j.backlogs.trackSnapshot(j.id, rpc.Reader, request.Size)
		case *raft.RequestPreVoteRequest:
			j.allowPromotedCandidate(&request.RPCHeader)
		case *raft.RequestVoteRequest:
			j.allowPromotedCandidate(&request.RPCHeader)
		}
		select {
		case to <- rpc:
		case <-j.network.closed:
			return
		}
	}
}

// allowPromotedCandidate lets this server vote for a member whose promotion it has missed. The library
// refuses that, and the promoted server has the longer log, so neither could elect the other.
//
// The library uses a vote request's ID only to look up the candidate's suffrage, so the ID of any voter
// takes its place; this server may have missed its own promotion too. Raft's safety does not depend on that
// check: the candidate counts votes by its own configuration, and one that has missed its demotion is
// refused for its older log.
func (j *Journal) allowPromotedCandidate(request *raft.RPCHeader) {
	if candidate, isMember := j.configuredServer(raft.ServerID(request.ID)); !isMember || candidate.Suffrage != raft.Nonvoter {
		return
	}
	if voters := j.voters(); len(voters) > 0 {
		request.ID = []byte(voters[0])
	}
}
