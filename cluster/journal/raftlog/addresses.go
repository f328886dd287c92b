package raftlog

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"
)

// Only its ID identifies a server, so a change of address never changes the members or their votes. The
// addresses in Raft's configuration are a fallback for the servers that Options.Known lacks.

// resolveAddress returns a server's last seen address, or else the configured one.
func (j *Journal) resolveAddress(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	if id == j.id {
		return raft.ServerAddress(j.options.Address)
	}
	for _, known := range j.knownServers() {
		if known.ID == string(id) && known.Address != "" {
			return raft.ServerAddress(known.Address)
		}
	}
	return configured
}

// updateAddresses writes changed server addresses to the Raft configuration, after verifying them.
func (j *Journal) updateAddresses() {
	term := j.leaderTerm.Load()
	for _, s := range j.configuredServers() {
		current := j.resolveAddress(s.ID, s.Address)
		if current == s.Address || s.ID != j.id && j.network.ping(string(s.ID), string(current)) != nil {
			continue
		}
		if term == 0 || j.leaderTerm.Load() != term {
			return
		}
		if err := j.updateAddress(s.ID, current); err != nil {
			j.log.Warn("journal: cannot record the new address of a server", "server", string(s.ID), "address", string(current), "error", err)
			return
		}
		j.log.Info("journal: the address of a server changed", "server", string(s.ID), "address", string(current))
	}
}

// updateAddress is putServer for a server that is still a member.
func (j *Journal) updateAddress(id raft.ServerID, address raft.ServerAddress) error {
	j.membersMu.Lock()
	defer j.membersMu.Unlock()
	if _, isMember := j.configuredServer(id); !isMember {
		return nil
	}
	return j.putServer(j.ctx, id, address)
}

// putServer adds a non-voter, or updates the address of a member, whose suffrage AddNonvoter leaves
// unchanged. Raft rejects duplicate addresses, so a member that had the address gets a placeholder until
// it is found. The caller holds membersMu.
func (j *Journal) putServer(ctx context.Context, id raft.ServerID, address raft.ServerAddress) error {
	for _, s := range j.configuredServers() {
		if s.ID == id || s.Address != address {
			continue
		}
		placeholder := raft.ServerAddress("unknown-" + s.ID) // without a port, a dial fails immediately
		if err := j.waitConfigChange(ctx, j.raft.AddNonvoter(s.ID, placeholder, 0, enqueueTimeout)); err != nil {
			return fmt.Errorf("clear the outdated address of server %s: %w", s.ID, err)
		}
	}
	return j.waitConfigChange(ctx, j.raft.AddNonvoter(id, address, 0, enqueueTimeout))
}
