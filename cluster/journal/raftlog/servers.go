package raftlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// KnownServer is a server's liveness and last seen address, as reported outside Raft. A wrong address
// is harmless, because every connection verifies the server's ID.
type KnownServer struct {
	ID      string
	Address string // empty: unknown
	Alive   bool
	Witness bool // it votes but runs no workloads, and is the last choice as leader
}

// Server is the status of a Raft member.
type Server struct {
	ID      string
	Address string
	Voter   bool // a non-voter replicates the log and is promoted once it is stable
	Leader  bool
	// LastContact is the time since this server heard from the member, or negative if it never did.
	// Followers have contact only with the leader.
	LastContact time.Duration
	// Lag is the number of entries that the member has not acknowledged, which only the leader knows. For
	// the local server it is the number of unapplied entries.
	Lag uint64
	// CatchUpProgress describes what the member has yet to receive. It is empty unless the member is catching up,
	// which only the leader and that member know.
	CatchUpProgress string
	// Healthy means that autopilot finds the member alive, in contact and not far behind. Only the leader
	// sets it.
	Healthy bool
	// StableSince is when Healthy last changed. Only the leader sets it.
	StableSince time.Time
}

// Servers returns the members in this server's Raft configuration, sorted by ID.
func (j *Journal) Servers() []Server {
	var servers []Server
	term := j.leaderTerm.Load()
	leader, _ := j.Leader()
	last := j.raft.LastIndex()
	healths := j.autopilot.healths()
	for _, s := range j.configuredServers() {
		server := Server{
			ID: string(s.ID), Address: string(s.Address), Voter: s.Suffrage == raft.Voter, Leader: string(s.ID) == leader,
			LastContact: -1,
		}
		switch {
		case s.ID == j.id:
			server.LastContact = 0
			server.CatchUpProgress = j.CatchUpProgress()
			server.Lag = last - min(last, j.raft.AppliedIndex())
		case term != 0:
			if progress, ok := j.followers.get(s.ID, term); ok {
				server.LastContact = time.Since(progress.lastContact)
				server.Lag = last - min(last, progress.matchIndex)
				if server.LastContact < rpcTimeout {
					server.CatchUpProgress = j.backlogs.describe(s.ID)
				}
			} else {
				server.Lag = last
			}
		case server.Leader:
			server.LastContact = time.Since(j.raft.LastContact())
		}
		if health, ok := healths[s.ID]; ok && term != 0 {
			server.Healthy, server.StableSince = health.Healthy, health.StableSince
		}
		servers = append(servers, server)
	}
	slices.SortFunc(servers, func(a, b Server) int { return cmp.Compare(a.ID, b.ID) })
	return servers
}

func (j *Journal) configuredServers() []raft.Server {
	return j.raft.GetConfiguration().Configuration().Servers
}

func (j *Journal) configuredServer(id raft.ServerID) (raft.Server, bool) {
	for _, s := range j.configuredServers() {
		if s.ID == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

func (j *Journal) knownServers() []KnownServer {
	if j.options.Known == nil {
		return nil
	}
	return j.options.Known()
}

// AddServer adds a non-voter, which is promoted after it has been healthy for Options.StableTime. For
// an existing member it updates the address. It must run on the leader.
func (j *Journal) AddServer(ctx context.Context, id, address string) error {
	if err := j.addServer(ctx, raft.ServerID(id), raft.ServerAddress(address)); err != nil {
		return fmt.Errorf("add server %s at %s: %w", id, address, err)
	}
	return nil
}

func (j *Journal) addServer(ctx context.Context, id raft.ServerID, address raft.ServerAddress) error {
	if id == "" || address == "" {
		return errors.New("an ID and an address are required")
	}
	if j.network == nil {
		return errors.New("this server was opened in single-node mode: open it with an address and a network transport")
	}
	if j.leaderTerm.Load() == 0 {
		return journal.ErrNotLeader
	}
	switch member, isMember := j.configuredServer(id); {
	case !isMember:
		address = j.resolveAddress(id, address) // a server cannot publish its new address before it is a member
	case member.Address == address:
		return nil
	case j.network.ping(string(id), string(member.Address)) == nil:
		return fmt.Errorf("server %s is already running at %s: two servers have the same ID, perhaps because a data directory was copied; stop the copy, and join it as a new server after \"troupe down --purge --keep-volumes\"", id, member.Address)
	}
	if err := j.network.ping(string(id), string(address)); err != nil {
		return fmt.Errorf("cannot connect to it: %w", err)
	}
	j.membersMu.Lock()
	defer j.membersMu.Unlock()
	return j.putServer(ctx, id, address)
}

func (j *Journal) waitConfigChange(ctx context.Context, f raft.Future) error {
	err := j.awaitFuture(ctx, f)
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: %w", journal.ErrNotLeader, err)
	case err != nil:
		return fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err)
	}
	return nil
}

// contactTimeout is how long a server counts as reachable after a response: about twenty heartbeats.
func (j *Journal) contactTimeout() time.Duration { return 2 * j.options.Heartbeat }

// RemoveServer removes a member, unless the remaining reachable voters would have no quorum. It must
// run on the leader. A leader that removes itself steps down.
func (j *Journal) RemoveServer(ctx context.Context, id string) error {
	if err := j.removeServer(ctx, raft.ServerID(id)); err != nil {
		return fmt.Errorf("remove server %s: %w", id, err)
	}
	return nil
}

func (j *Journal) removeServer(ctx context.Context, id raft.ServerID) error {
	if j.leaderTerm.Load() == 0 {
		return journal.ErrNotLeader
	}
	var ids, unreachable []string
	voters, reachable, found := 0, 0, false
	for _, s := range j.configuredServers() {
		ids = append(ids, string(s.ID))
		switch {
		case s.ID == id:
			found = true
		case s.Suffrage != raft.Voter:
		case s.ID == j.id || j.network.ping(string(s.ID), string(j.resolveAddress(s.ID, s.Address))) == nil: // probe now: the last contact may be stale
			voters++
			reachable++
		default:
			voters++
			unreachable = append(unreachable, string(s.ID))
		}
	}
	switch {
	case !found:
		return fmt.Errorf("the servers are %s", strings.Join(ids, ", "))
	case voters == 0:
		return errors.New("it is the only voter: add another server first")
	case reachable <= voters/2:
		return fmt.Errorf("quorum would be lost: of the %d remaining voters, these are unreachable: %s; start them, or delete their Nodes first if they are permanently lost",
			voters, strings.Join(unreachable, ", "))
	}
	j.membersMu.Lock()
	defer j.membersMu.Unlock()
	return j.waitConfigChange(ctx, j.raft.RemoveServer(id, 0, enqueueTimeout))
}

// TransferLeadership transfers leadership to the most up-to-date reachable voter, and returns once
// this server has stepped down. It chooses a witness only if no other voter takes over.
func (j *Journal) TransferLeadership(ctx context.Context) error {
	if err := j.transfer(ctx, func(raft.ServerID, uint64) bool { return true }); err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return nil
}

// maxSuccessorLag is the number of entries that a voter can fetch while writes wait for a transfer.
const maxSuccessorLag = 256

// TransferLeadershipTo is [Journal.TransferLeadership] among the given voters. It skips those that
// are far behind.
func (j *Journal) TransferLeadershipTo(ctx context.Context, ids []string) error {
	last := j.raft.LastIndex()
	if err := j.transfer(ctx, func(id raft.ServerID, index uint64) bool {
		return slices.Contains(ids, string(id)) && index+maxSuccessorLag >= last
	}); err != nil {
		return fmt.Errorf("transfer leadership to %s: %w", strings.Join(ids, " or "), err)
	}
	return nil
}

// transfer tries the reachable voters that eligible accepts, given the last index that they have stored.
func (j *Journal) transfer(ctx context.Context, eligible func(id raft.ServerID, index uint64) bool) error {
	term := j.leaderTerm.Load()
	if term == 0 {
		return journal.ErrNotLeader
	}
	type candidate struct {
		raft.Server
		index uint64
	}
	var candidates []candidate
	for _, s := range j.configuredServers() {
		if s.ID == j.id || s.Suffrage != raft.Voter {
			continue
		}
		progress, responded := j.followers.get(s.ID, term)
		reachable := responded && time.Since(progress.lastContact) < j.contactTimeout()
		if reachable && eligible(s.ID, progress.matchIndex) {
			candidates = append(candidates, candidate{s, progress.matchIndex})
		}
	}
	if len(candidates) == 0 {
		return errors.New("no other voter is reachable and up to date")
	}
	rank := map[raft.ServerID]int{}
	for _, s := range j.knownServers() {
		if s.Witness {
			rank[raft.ServerID(s.ID)] = 1
		}
	}
	slices.SortFunc(candidates, func(a, b candidate) int { return cmp.Or(rank[a.ID]-rank[b.ID], cmp.Compare(b.index, a.index)) })
	j.transferTerm.Store(term)
	var errs []error
	for _, c := range candidates {
		err := j.awaitFuture(ctx, j.raft.LeadershipTransferToServer(c.ID, c.Address))
		if err == nil || errors.Is(err, raft.ErrNotLeader) {
			return nil
		}
		errs = append(errs, fmt.Errorf("to server %s at %s: %w", c.ID, c.Address, err))
		if ctx.Err() != nil || j.leaderTerm.Load() != term {
			break
		}
	}
	return errors.Join(errs...)
}
