package raftlog

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// start replays the local state, and then starts Raft and the background loops.
func (j *Journal) start() error {
	config := j.raftConfig()
	err := j.bootstrap(config)
	if err == nil && j.options.CatchUp {
		err = j.stable.Set([]byte(catchUpKey), []byte("true"))
	}
	if err != nil {
		return err
	}
	// A new or rebuilt server must start no election until it has the leader's log (catchup.go).
	if j.catchingUp.Store(j.stable.getString(catchUpKey) != ""); j.CatchingUp() {
		if j.options.Stream == nil {
			return errors.New("this server has not caught up with its cluster yet: start it as a member of that cluster")
		}
		config.HeartbeatTimeout, config.ElectionTimeout = noElection, noElection
	}
	// If replay has restored the state, Raft must not overwrite it with the last snapshot.
	if config.NoSnapshotRestoreOnStart, err = j.replay(j.snapshots); err != nil {
		return err
	}
	j.replayed = j.Hub().Seq() > 0 && !j.CatchingUp()
	transport := j.buildTransport()
	j.transport = transport.(raft.WithClose)
	if j.raft, err = raft.NewRaft(config, j.fsm, retryingLog{j.logStore(), j}, singleVoteStore{j.stable}, j.snapshots, transport); err != nil {
		return errors.Join(err, j.transport.Close())
	}
	close(j.started)
	servers := j.raft.GetConfiguration().Configuration().Servers
	if j.network == nil && (len(servers) != 1 || servers[0].ID != j.id) {
		return errors.Join(
			fmt.Errorf("it has %d servers, but no network transport is configured: start it as a member of its cluster", len(servers)),
			j.raft.Shutdown().Error(),
		)
	}
	j.autopilot.init(j)
	observations := make(chan raft.Observation, 1)
	j.raft.RegisterObserver(raft.NewObserver(observations, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	}))
	j.spawn(func() { j.watchLeadership(observations) })
	j.spawn(func() { j.notifier.run(j.lifecycle) })
	j.spawn(j.compactLoop)
	j.spawn(j.reserveLoop)
	j.spawn(j.initialSync)
	if j.network != nil {
		j.network.running.Go(j.network.listen) // only now, because the handlers use j.raft
		j.spawn(j.compareChecksums)
		j.spawn(j.resignWhenStalled)
	}
	if len(servers) == 1 && servers[0].ID == j.id && !j.CatchingUp() {
		j.spawn(func() { j.campaign(config, transport) })
	}
	return nil
}

// campaign starts an election immediately. It is only for a sole voter, which has no other leader to
// wait for.
func (j *Journal) campaign(config *raft.Config, transport raft.Transport) {
	request := raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: config.ProtocolVersion, ID: []byte(j.id),
		Addr: transport.EncodePeer(j.id, transport.LocalAddr()),
	}}
	done := make(chan error, 1)
	go func() {
		done <- transport.TimeoutNow(j.id, transport.LocalAddr(), &request, new(raft.TimeoutNowResponse))
	}()
	select {
	case err := <-done:
		if err != nil {
			j.log.Warn("journal: cannot start an election immediately; waiting for the election timeout", "error", err)
		}
	case <-j.closed:
	}
}

func (j *Journal) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = j.id
	c.HeartbeatTimeout = j.options.Heartbeat
	c.ElectionTimeout = j.options.Heartbeat
	c.LeaderLeaseTimeout = j.options.Heartbeat // the most that Raft allows; stepping down sooner elects no other leader sooner
	c.SnapshotInterval = 30 * time.Second
	c.SnapshotThreshold = 8192
	c.TrailingLogs = trailingLogs
	c.NotifyCh = j.leaderNotify
	c.Logger = raftLogger(j.log)
	return c
}

// buildTransport returns Raft's transport, which is in-memory in a single-node cluster.
func (j *Journal) buildTransport() raft.Transport {
	if j.options.Stream == nil {
		_, inmem := raft.NewInmemTransport(singleNodeAddress)
		inmem.Connect(inmem.LocalAddr(), inmem)
		return inmem
	}
	j.network = (&streamLayer{
		stream: j.options.Stream, address: j.options.Address, claim: j.options.Claim, log: j.log,
		self: j.localHandshake, check: j.checkHandshake, readIndex: func() (uint64, error) { return j.leaderReads.readIndex(j.ctx, journal.ErrNotLeader) },
		localStatus: j.localStatus, demote: j.demote, admit: j.admit, slowDisk: j.slowDisk,
	}).init()
	w := newRaftTransport(j.network, j.followers, j.resolveAddress, j.isVoter)
	w.resignedTerm, w.mayAwait = &j.resignedTerm, j.mayAwaitFollower
	w.backlogs = &j.backlogs
	w.canReplaceLog = j.canReplaceLog
	j.network.running.Go(func() { j.forwardRPCs(w.NetworkTransport.Consumer(), w.incoming) })
	return w
}

// localStatus responds to a purposeStatus handshake.
func (j *Journal) localStatus(checksumAt uint64) response {
	return response{CatchingUp: j.CatchingUp(), LastIndex: j.raft.LastIndex(), Checksum: j.fsm.checksums.at(checksumAt)}
}
