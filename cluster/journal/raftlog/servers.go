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

// KnownServer is what others know of a server: where it was last seen, and
// whether it lives. Nothing rests on the address being right: a server is
// asked for its id wherever it is sought.
type KnownServer struct {
	ID      string
	Address string // empty: unknown
	Alive   bool
}

// Server is one of the journal's servers.
type Server struct {
	ID      string
	Address string
	Voter   bool // false: it follows, and gets a vote when it has kept up for a while
	Leader  bool
	// LastContact is how long ago this server heard of that one; negative:
	// never. A leader hears of all, others of the leader alone.
	LastContact time.Duration
	// Lag is how many entries of the log are not known to be on its disk.
	// Leaders know it of all, others of nobody but themselves.
	Lag uint64
	// Healthy is what the autopilot thinks, on the leader alone: alive, in
	// contact, and not far behind.
	Healthy bool
	// StableSince is when Healthy last changed, on the leader alone.
	StableSince time.Time
}

// Servers are the journal's servers as this one knows them, sorted by id.
func (j *Journal) Servers() []Server {
	var servers []Server
	leading := j.term.Load()
	leader, _ := j.Leader()
	last := j.raft.LastIndex()
	healths := j.autopilot.healths()
	for _, s := range j.configured() {
		server := Server{
			ID: string(s.ID), Address: string(s.Address), Voter: s.Suffrage == raft.Voter, Leader: string(s.ID) == leader,
			LastContact: -1,
		}
		switch {
		case s.ID == j.id:
			server.LastContact = 0
			server.Lag = last - min(last, j.raft.AppliedIndex())
		case leading != 0:
			if one, ok := j.peers.get(s.ID, leading); ok {
				server.LastContact = time.Since(one.heard)
				server.Lag = last - min(last, one.index)
			} else {
				server.Lag = last
			}
		case server.Leader:
			server.LastContact = time.Since(j.raft.LastContact())
		}
		if health, ok := healths[s.ID]; ok && leading != 0 {
			server.Healthy, server.StableSince = health.Healthy, health.StableSince
		}
		servers = append(servers, server)
	}
	slices.SortFunc(servers, func(a, b Server) int { return cmp.Compare(a.ID, b.ID) })
	return servers
}

func (j *Journal) configured() []raft.Server {
	return j.raft.GetConfiguration().Configuration().Servers
}

func (j *Journal) known() []KnownServer {
	if j.options.Known == nil {
		return nil
	}
	return j.options.Known()
}

// AddServer makes server id, which is reached at address, one of the journal's
// servers: it follows at once, and gets a vote when it has kept up for
// Options.StableTime. One that is there already at another address is sought
// at the new one from now on. Only the leader can do it.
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
	if j.layer == nil {
		return errors.New("this server was opened in single-node mode: open it with an address and a network transport")
	}
	if j.term.Load() == 0 {
		return journal.ErrNotLeader
	}
	var there, tenant *raft.Server
	for _, s := range j.configured() {
		switch {
		case s.ID == id:
			there = &s
		case s.Address == address:
			tenant = &s
		}
	}
	if there != nil && there.Address == address {
		return nil
	}
	if there != nil && j.layer.who(string(id), string(there.Address)) == nil {
		return fmt.Errorf("server %s is already running at %s: two servers have the same ID, perhaps because a data directory was copied; stop the other server, or remove its journal directory and join it as a new server", id, there.Address)
	}
	if err := j.layer.who(string(id), string(address)); err != nil {
		return fmt.Errorf("cannot connect to it: %w", err)
	}
	if tenant != nil {
		// Another answers at its address: it is gone, or somewhere else.
		j.log.Info("journal: removing a server whose address now belongs to another server", "server", string(tenant.ID), "address", string(address))
		if err := j.change(ctx, j.raft.RemoveServer(tenant.ID, 0, 0)); err != nil {
			return fmt.Errorf("remove server %s, which had the same address: %w", tenant.ID, err)
		}
	}
	return j.place(ctx, id, address, there != nil && there.Suffrage == raft.Voter)
}

// place writes where a server is.
func (j *Journal) place(ctx context.Context, id raft.ServerID, address raft.ServerAddress, voter bool) error {
	if voter {
		return j.change(ctx, j.raft.AddVoter(id, address, 0, enqueueTime))
	}
	return j.change(ctx, j.raft.AddNonvoter(id, address, 0, enqueueTime))
}

// change waits for a change of the configuration.
func (j *Journal) change(ctx context.Context, f raft.Future) error {
	err := j.wait(ctx, f)
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: %w", journal.ErrNotLeader, err)
	case err != nil:
		return fmt.Errorf("%w: %w", journal.ErrUnknownOutcome, err)
	}
	return nil
}

// inContact is how fresh an answer must be for its server to be in contact: some
// twenty pauses between heartbeats.
func (j *Journal) inContact() time.Duration { return 2 * j.options.Heartbeat }

// RemoveServer takes server id out of the journal's servers. It is refused when
// those that stay could not go on. Only the leader can do it; one that removes
// itself leads no longer.
func (j *Journal) RemoveServer(ctx context.Context, id string) error {
	if err := j.removeServer(ctx, raft.ServerID(id)); err != nil {
		return fmt.Errorf("remove server %s: %w", id, err)
	}
	return nil
}

func (j *Journal) removeServer(ctx context.Context, id raft.ServerID) error {
	if j.term.Load() == 0 {
		return journal.ErrNotLeader
	}
	var ids, lost []string
	voters, there, found := 0, 0, false
	for _, s := range j.configured() {
		ids = append(ids, string(s.ID))
		switch {
		case s.ID == id:
			found = true
		case s.Suffrage != raft.Voter:
		case s.ID == j.id || j.layer.who(string(s.ID), string(j.where(s.ID, s.Address))) == nil: // now, not a moment ago
			voters++
			there++
		default:
			voters++
			lost = append(lost, string(s.ID))
		}
	}
	switch {
	case !found:
		return fmt.Errorf("the servers are %s", strings.Join(ids, ", "))
	case voters == 0:
		return errors.New("it is the only voter: add another server first")
	case there <= voters/2:
		return fmt.Errorf("quorum would be lost: of the %d remaining voters, these are unreachable: %s; remove them first, or bring them back online",
			voters, strings.Join(lost, ", "))
	}
	return j.change(ctx, j.raft.RemoveServer(id, 0, enqueueTime))
}

// TransferLeadership hands on to the voter that is furthest; it returns once
// this server leads no longer.
func (j *Journal) TransferLeadership(ctx context.Context) error {
	if err := j.transfer(ctx); err != nil {
		return fmt.Errorf("transfer leadership: %w", err)
	}
	return nil
}

func (j *Journal) transfer(ctx context.Context) error {
	term := j.term.Load()
	if term == 0 {
		return journal.ErrNotLeader
	}
	type candidate struct {
		raft.Server
		index uint64
	}
	var candidates []candidate
	for _, s := range j.configured() {
		if s.ID == j.id || s.Suffrage != raft.Voter {
			continue
		}
		if one, ok := j.peers.get(s.ID, term); ok && time.Since(one.heard) < j.inContact() {
			candidates = append(candidates, candidate{s, one.index})
		}
	}
	if len(candidates) == 0 {
		return errors.New("no other voter is reachable")
	}
	slices.SortFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.index, a.index) })
	var errs []error
	for _, c := range candidates {
		err := j.wait(ctx, j.raft.LeadershipTransferToServer(c.ID, c.Address))
		if err == nil || errors.Is(err, raft.ErrNotLeader) {
			return nil
		}
		errs = append(errs, fmt.Errorf("to server %s at %s: %w", c.ID, c.Address, err))
		if ctx.Err() != nil || j.term.Load() != term {
			break
		}
	}
	return errors.Join(errs...)
}

// readdress brings the configuration up to where the servers are.
func (j *Journal) readdress() {
	term := j.term.Load()
	for _, s := range j.configured() {
		now := s.Address
		if j.layer != nil {
			now = j.where(s.ID, s.Address)
		}
		if now == s.Address || s.ID != j.id && j.layer.who(string(s.ID), string(now)) != nil {
			continue
		}
		if term == 0 || j.term.Load() != term {
			return
		}
		if err := j.place(j.stopped, s.ID, now, s.Suffrage == raft.Voter); err != nil {
			j.log.Warn("journal: cannot record the new address of a server", "server", string(s.ID), "address", string(now), "error", err)
			return
		}
		j.log.Info("journal: the address of a server changed", "server", string(s.ID), "address", string(now))
	}
}
