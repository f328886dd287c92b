package raftlog

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"
)

// autopilotDelegate connects the journal to raft-autopilot, which promotes stable non-voters and
// removes dead servers. It runs only on the leader.
type autopilotDelegate struct {
	journal *Journal
	pilot   *autopilot.Autopilot
	autopilot.StablePromoter

	mu                sync.Mutex
	deadSince         map[raft.ServerID]time.Time // when Options.Known first reported the server dead
	updatingAddresses bool
	demotingDeparting bool
}

const minVoters = 3 // autopilot removes no voter below this count

func (p *autopilotDelegate) init(j *Journal) {
	p.journal = j
	p.deadSince = make(map[raft.ServerID]time.Time)
	interval := min(max(j.options.StableTime/5, 20*time.Millisecond), 2*time.Second)
	p.pilot = autopilot.New(j.raft, p, autopilot.WithPromoter(p), autopilot.WithLogger(raftLogger(j.log)),
		autopilot.WithUpdateInterval(interval), autopilot.WithReconcileInterval(interval))
}

func (p *autopilotDelegate) start() {
	p.mu.Lock()
	clear(p.deadSince)
	p.mu.Unlock()
	if p.journal.network != nil { // a single-node cluster needs no autopilot
		p.pilot.Start(p.journal.ctx)
	}
}

func (p *autopilotDelegate) stop() { p.pilot.Stop() }

// close stops autopilot and waits for its operations to finish.
func (p *autopilotDelegate) close() {
	select {
	case <-p.pilot.Stop():
	case <-time.After(transferTimeout): // Raft no longer responds to autopilot
	}
}

func (p *autopilotDelegate) healths() map[raft.ServerID]autopilot.ServerHealth {
	healths := make(map[raft.ServerID]autopilot.ServerHealth)
	for id, s := range p.pilot.GetState().Servers {
		healths[id] = s.Health
	}
	return healths
}

// AutopilotConfig implements [autopilot.ApplicationIntegration].
func (p *autopilotDelegate) AutopilotConfig() *autopilot.Config {
	return &autopilot.Config{
		CleanupDeadServers:      p.journal.options.Known != nil,
		LastContactThreshold:    p.journal.contactTimeout(),
		MaxTrailingLogs:         trailingLogs / 8,
		MinQuorum:               uint(min(minVoters, len(p.journal.voters()))),
		ServerStabilizationTime: p.journal.options.StableTime,
	}
}

// KnownServers implements [autopilot.ApplicationIntegration]. A server counts as alive unless
// Options.Known reports it dead, so empty or unavailable membership data removes no server.
func (p *autopilotDelegate) KnownServers() map[raft.ServerID]*autopilot.Server {
	servers := make(map[raft.ServerID]*autopilot.Server)
	for _, s := range p.journal.configuredServers() {
		servers[s.ID] = &autopilot.Server{
			ID: s.ID, Address: s.Address, NodeStatus: autopilot.NodeAlive, NodeType: autopilot.NodeVoter,
			RaftVersion: int(raft.ProtocolVersionMax), IsLeader: s.ID == p.journal.id,
		}
	}
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	before := maps.Clone(p.deadSince)
	clear(p.deadSince)
	for _, known := range p.journal.knownServers() {
		id := raft.ServerID(known.ID)
		server := servers[id]
		if server == nil || known.Alive || id == p.journal.id {
			continue
		}
		since, ok := before[id]
		if !ok {
			since = now
		}
		p.deadSince[id] = since
		server.NodeStatus = autopilot.NodeFailed
	}
	return servers
}

// FilterFailedServerRemovals implements [autopilot.Promoter]. A server is removed only if, for
// Options.DeadTime, it has been reported dead and has not responded to this leader.
func (p *autopilotDelegate) FilterFailedServerRemovals(_ *autopilot.Config, _ *autopilot.State, failed *autopilot.FailedServers) *autopilot.FailedServers {
	p.mu.Lock()
	defer p.mu.Unlock()
	removable := func(servers []*autopilot.Server) (gone []*autopilot.Server) {
		for _, s := range servers {
			since, ok := p.deadSince[s.ID]
			progress, responded := p.journal.followers.get(s.ID, p.journal.leaderTerm.Load())
			reportedDead := ok && time.Since(since) >= p.journal.options.DeadTime
			unreachable := !responded || time.Since(progress.lastContact) >= p.journal.options.DeadTime
			if reportedDead && unreachable {
				gone = append(gone, s)
			}
		}
		return gone
	}
	return &autopilot.FailedServers{
		FailedNonVoters: removable(failed.FailedNonVoters), FailedVoters: removable(failed.FailedVoters),
	}
}

// CalculatePromotionsAndDemotions implements [autopilot.Promoter]: a stable server is
// promoted only when it has caught up, and never while it is departing.
func (p *autopilotDelegate) CalculatePromotionsAndDemotions(c *autopilot.Config, s *autopilot.State) autopilot.RaftChanges {
	changes := p.StablePromoter.CalculatePromotionsAndDemotions(c, s)
	changes.Promotions = slices.DeleteFunc(changes.Promotions, func(id raft.ServerID) bool {
		if p.journal.isVoter(id) { // s is older than the promotion, whose connections must stay open
			return true
		}
		if p.journal.isDeparting(id) {
			return true
		}
		err := p.journal.network.preparePromotion(id, p.journal.resolveAddress(id, s.Servers[id].Server.Address))
		return err != nil || p.journal.isDeparting(id) // the preparation can take seconds
	})
	return changes
}

// FetchServerStats implements [autopilot.ApplicationIntegration] from recorded AppendEntries responses.
func (p *autopilotDelegate) FetchServerStats(_ context.Context, servers map[raft.ServerID]*autopilot.Server) map[raft.ServerID]*autopilot.ServerStats {
	stats := make(map[raft.ServerID]*autopilot.ServerStats)
	term := p.journal.leaderTerm.Load()
	for id := range servers {
		if id == p.journal.id {
			last, _ := strconv.ParseUint(p.journal.raft.Stats()["last_log_term"], 10, 64)
			stats[id] = &autopilot.ServerStats{LastTerm: last, LastIndex: p.journal.raft.LastIndex()}
			continue
		}
		stats[id] = &autopilot.ServerStats{LastContact: -1} // no contact in this term
		if progress, ok := p.journal.followers.get(id, term); ok {
			stats[id] = &autopilot.ServerStats{LastContact: time.Since(progress.lastContact), LastTerm: progress.matchTerm, LastIndex: progress.matchIndex}
		}
	}
	return stats
}

// RemoveFailedServer implements [autopilot.ApplicationIntegration].
func (p *autopilotDelegate) RemoveFailedServer(s *autopilot.Server) {
	j := p.journal
	j.spawn(func() {
		ctx, cancel := context.WithTimeout(j.ctx, enqueueTimeout)
		defer cancel()
		if err := j.removeServer(ctx, s.ID); err != nil {
			j.log.Warn("journal: cannot remove a dead server", "server", string(s.ID), "error", err)
			return
		}
		j.log.Info("journal: removed a dead server", "server", string(s.ID), "address", string(s.Address))
	})
}

// NotifyState implements [autopilot.ApplicationIntegration].
// It serves as a periodic trigger to record the servers' changed addresses, and to demote departing servers.
func (p *autopilotDelegate) NotifyState(*autopilot.State) {
	p.spawnUnlessRunning(&p.updatingAddresses, p.journal.updateAddresses)
	p.spawnUnlessRunning(&p.demotingDeparting, p.journal.demoteDeparting)
}

// spawnUnlessRunning runs task in the background, once at a time. p.mu guards running.
func (p *autopilotDelegate) spawnUnlessRunning(running *bool, task func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if *running {
		return
	}
	// spawn reports whether it has started the goroutine.
	*running = p.journal.spawn(func() {
		task()
		p.mu.Lock()
		*running = false
		p.mu.Unlock()
	})
}
