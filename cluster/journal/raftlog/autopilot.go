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

// pilot is the autopilot of one journal. It runs while its server leads.
type pilot struct {
	journal *Journal
	pilot   *autopilot.Autopilot
	autopilot.StablePromoter

	mu    sync.Mutex
	dead  map[raft.ServerID]time.Time // since when they are known not to be alive
	moves bool                        // addresses are being looked after
}

const minVoters = 3 // autopilot leaves so many, if there are

func (p *pilot) init(j *Journal) {
	p.journal = j
	p.dead = make(map[raft.ServerID]time.Time)
	interval := min(max(j.options.StableTime/5, 20*time.Millisecond), 2*time.Second)
	p.pilot = autopilot.New(j.raft, p, autopilot.WithPromoter(p), autopilot.WithLogger(raftLogger(j.log)),
		autopilot.WithUpdateInterval(interval), autopilot.WithReconcileInterval(interval))
}

func (p *pilot) start() {
	p.mu.Lock()
	clear(p.dead)
	p.mu.Unlock()
	if p.journal.layer != nil {
		p.pilot.Start(p.journal.stopped)
	}
}

func (p *pilot) stop() { p.pilot.Stop() }

// close stops it, and waits for what it has begun.
func (p *pilot) close() {
	select {
	case <-p.pilot.Stop():
	case <-time.After(transferTime): // raft does not answer it any more
	}
}

func (p *pilot) healths() map[raft.ServerID]autopilot.ServerHealth {
	healths := make(map[raft.ServerID]autopilot.ServerHealth)
	for id, s := range p.pilot.GetState().Servers {
		healths[id] = s.Health
	}
	return healths
}

// AutopilotConfig implements [autopilot.ApplicationIntegration].
func (p *pilot) AutopilotConfig() *autopilot.Config {
	return &autopilot.Config{
		CleanupDeadServers:      p.journal.options.Known != nil,
		LastContactThreshold:    p.journal.inContact(),
		MaxTrailingLogs:         trailing / 8,
		MinQuorum:               uint(min(minVoters, len(p.journal.voters()))),
		ServerStabilizationTime: p.journal.options.StableTime,
	}
}

// KnownServers implements [autopilot.ApplicationIntegration]. Whoever is not
// known to be dead counts as alive as long as it is in contact; so a membership
// that is empty or away removes nobody.
func (p *pilot) KnownServers() map[raft.ServerID]*autopilot.Server {
	servers := make(map[raft.ServerID]*autopilot.Server)
	for _, s := range p.journal.configured() {
		servers[s.ID] = &autopilot.Server{
			ID: s.ID, Address: s.Address, NodeStatus: autopilot.NodeAlive, NodeType: autopilot.NodeVoter,
			RaftVersion: int(raft.ProtocolVersionMax), IsLeader: s.ID == p.journal.id,
		}
	}
	now := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	before := maps.Clone(p.dead)
	clear(p.dead)
	for _, known := range p.journal.known() {
		id := raft.ServerID(known.ID)
		server := servers[id]
		if server == nil || known.Alive || id == p.journal.id {
			continue
		}
		since, ok := before[id]
		if !ok {
			since = now
		}
		p.dead[id] = since
		server.NodeStatus = autopilot.NodeFailed
	}
	return servers
}

// FilterFailedServerRemovals implements [autopilot.Promoter]: only those go
// that have been dead for a while, to others and to this server alike.
func (p *pilot) FilterFailedServerRemovals(_ *autopilot.Config, _ *autopilot.State, failed *autopilot.FailedServers) *autopilot.FailedServers {
	p.mu.Lock()
	defer p.mu.Unlock()
	keep := func(servers []*autopilot.Server) (gone []*autopilot.Server) {
		for _, s := range servers {
			since, ok := p.dead[s.ID]
			one, heard := p.journal.peers.get(s.ID, p.journal.term.Load())
			if ok && time.Since(since) >= p.journal.options.DeadTime &&
				(!heard || time.Since(one.heard) >= p.journal.options.DeadTime) {
				gone = append(gone, s)
			}
		}
		return gone
	}
	return &autopilot.FailedServers{
		FailedNonVoters: keep(failed.FailedNonVoters), FailedVoters: keep(failed.FailedVoters),
	}
}

// CalculatePromotionsAndDemotions implements [autopilot.Promoter]: a stable server is
// promoted only when it reports that it has caught up.
func (p *pilot) CalculatePromotionsAndDemotions(c *autopilot.Config, s *autopilot.State) autopilot.RaftChanges {
	changes := p.StablePromoter.CalculatePromotionsAndDemotions(c, s)
	changes.Promotions = slices.DeleteFunc(changes.Promotions, func(id raft.ServerID) bool {
		return !p.journal.caughtUp(raft.Server{ID: id, Address: s.Servers[id].Server.Address})
	})
	return changes
}

// FetchServerStats implements [autopilot.ApplicationIntegration]: from what the
// followers answered anyway.
func (p *pilot) FetchServerStats(_ context.Context, servers map[raft.ServerID]*autopilot.Server) map[raft.ServerID]*autopilot.ServerStats {
	stats := make(map[raft.ServerID]*autopilot.ServerStats)
	term := p.journal.term.Load()
	for id := range servers {
		if id == p.journal.id {
			last, _ := strconv.ParseUint(p.journal.raft.Stats()["last_log_term"], 10, 64)
			stats[id] = &autopilot.ServerStats{LastTerm: last, LastIndex: p.journal.raft.LastIndex()}
			continue
		}
		stats[id] = &autopilot.ServerStats{LastContact: -1}
		if one, ok := p.journal.peers.get(id, term); ok {
			stats[id] = &autopilot.ServerStats{LastContact: time.Since(one.heard), LastTerm: one.indexTerm, LastIndex: one.index}
		}
	}
	return stats
}

// RemoveFailedServer implements [autopilot.ApplicationIntegration].
func (p *pilot) RemoveFailedServer(s *autopilot.Server) {
	j := p.journal
	j.spawn(func() {
		ctx, cancel := context.WithTimeout(j.stopped, enqueueTime)
		defer cancel()
		if err := j.removeServer(ctx, s.ID); err != nil {
			j.log.Warn("journal: cannot remove a dead server", "server", string(s.ID), "error", err)
			return
		}
		j.log.Info("journal: removed a dead server", "server", string(s.ID), "address", string(s.Address))
	})
}

// NotifyState implements [autopilot.ApplicationIntegration].
func (p *pilot) NotifyState(*autopilot.State) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.moves {
		return
	}
	p.moves = p.journal.spawn(func() {
		p.journal.readdress()
		p.mu.Lock()
		p.moves = false
		p.mu.Unlock()
	})
}
