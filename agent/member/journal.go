package member

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/actors/control/servers"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/apiserver/members"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/internal/quorum"
)

// This file opens the node's replica of the cluster state: the journal (the Raft datastore) on a server, or
// the feed (a watch stream from a server) on a worker node.

// voteAfter is how long a new server must keep up before it becomes a voter.
const voteAfter = 2 * time.Second

// OpenJournal opens a server's replica, and returns it with the keys for its Secrets.
func (c *Cluster) OpenJournal(d *datadir.Dir) (_ *raftlog.Journal, _ *seal.Sealer, err error) {
	options := c.journalOptions
	options.Cluster, options.Stream, options.Address, options.Known = c.store.Cluster().Name, c.listener.Journal(), c.tlsAddress(), c.knownServers
	options.Decode, options.Join, options.StableTime = c.sealer.Decoder(api.Decode), !c.isFounder(), voteAfter
	options.Heartbeat = c.settings.Failure.Election.Duration
	options.Claim = c.identity.State().Own.String()
	options.Departing = c.isDeparting
	options.Admit, options.CatchUp = c.admitServer, c.identity.State().CatchUp
	if c.raft, err = raftlog.Open(options); err != nil {
		return nil, nil, c.explainJournalError(d, err)
	}
	// Open has stored CatchUp in the journal, which now keeps a moved server from voting until it has caught up.
	if err := c.identity.Update(func(s *identity.State) { s.CatchUp = false }); err != nil {
		return nil, nil, errors.Join(err, c.raft.Close())
	}
	c.hub.Store(c.raft.Hub())
	return c.raft, c.sealer, nil
}

// OpenFeed opens a worker node's partial replica.
func (c *Cluster) OpenFeed() (_ *feed.Remote, err error) {
	c.workerFeed, err = feed.Open(feed.RemoteConfig{
		Log: c.log, Node: c.settings.Name, Cluster: c.store.Identity().Cluster, Dir: filepath.Join(c.settings.DataDir, datadir.FeedDir),
		Servers: c.serverAddresses, DialWrapped: c.dialFeed, Decode: api.Decode,
	})
	if err == nil {
		c.hub.Store(c.workerFeed.Hub())
	}
	return c.workerFeed, err
}

// watchJournal stops the agent when its replica has diverged, and marks the journal as outdated, so that the next
// agent rebuilds it from the leader. In that agent it clears the mark once the replica has caught up, and explains a
// rebuild that finds no leader.
func (c *Cluster) watchJournal(ctx context.Context) {
	var rebuilt <-chan struct{}
	if c.journalOptions.Outdated != "" {
		rebuilt = c.raft.Settled()
	}
	for wait := QuorumTimeout; ; wait = time.Minute {
		var remind <-chan time.Time
		if c.raft.Rebuilding() {
			remind = time.After(wait)
		}
		select {
		case err := <-c.raft.Diverged():
			c.exit(errors.Join(err, c.markOutdated("its checksum differs from that of a majority of the servers")))
			return
		case <-rebuilt:
			rebuilt = nil
			if err := c.markOutdated(""); err != nil {
				c.log.Warn("cannot record that the journal was rebuilt, so the next agent rebuilds it again", "error", err)
			}
		case <-remind:
		case <-ctx.Done():
			return
		}
		if leader, _ := c.raft.Leader(); leader == "" && c.raft.Rebuilding() {
			if others := c.othersHaveQuorum(ctx); others != nil {
				c.log.Warn("this server waits for the leader to send it the journal: check that the other servers can reach it", "address", c.tlsAddress(), "servers", others)
				continue
			}
			dirs := c.settings.Dirs()
			c.log.Warn("this server has lost its journal and waits for a leader, which needs a majority of intact servers; its containers keep running. " +
				"If there is no such majority, stop the agent of the server with the newest data and run 'troupe recover' there, " + quorum.RecoveryRisk + ". " +
				"If no server has data, stop this agent and run: " + dirs.Command("snapshot", "restore", "SNAPSHOT-FILE", "--force-new-cluster"))
		}
	}
}

// knownServers tells Raft each server's latest address, and whether its node sends heartbeats.
func (c *Cluster) knownServers() (known []raftlog.KnownServer) {
	for _, n := range c.serverNodes.list(c.Hub()) {
		known = append(known, raftlog.KnownServer{
			ID: n.Annotations[api.JournalAnnotation], Address: c.discovery.Locate(n), Alive: nodecondition.IsReachable(n), Witness: witness.Is(n),
		})
	}
	return known
}

func (c *Cluster) journalServers() (all []members.JournalServer) {
	for _, s := range c.raft.Servers() {
		all = append(all, members.JournalServer{
			ID: s.ID, Node: c.removedServers.NodeOf(s.ID), Voter: s.Voter, Leader: s.Leader,
			LastContact: s.LastContact, Lag: s.Lag, CatchUpProgress: s.CatchUpProgress,
		})
	}
	return all
}

// RaftServers returns the control tree's access to Raft's configuration.
func (c *Cluster) RaftServers() servers.Port { return raftServers{c.raft} }

type raftServers struct{ *raftlog.Journal }

// Self implements [servers.Port].
func (r raftServers) Self() string { return r.ID() }

// Servers implements [servers.Port].
func (r raftServers) Servers() map[string]string {
	all := map[string]string{}
	for _, s := range r.Journal.Servers() {
		all[s.ID] = s.Address
	}
	return all
}

// Add implements [servers.Port].
func (r raftServers) Add(ctx context.Context, id, address string) error {
	return r.AddServer(ctx, id, address)
}

// Remove implements [servers.Port].
func (r raftServers) Remove(ctx context.Context, id string) error {
	if id == r.ID() {
		return r.TransferLeadership(ctx)
	}
	return r.RemoveServer(ctx, id)
}
