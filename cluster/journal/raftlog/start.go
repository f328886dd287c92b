package raftlog

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
)

func (j *Journal) start() error {
	config := j.config()
	err := j.bootstrap(config)
	if err == nil && j.options.CatchUp {
		err = j.ballot.Set([]byte(catchUpKey), []byte("true"))
	}
	if err != nil {
		return err
	}
	if j.catchingUp.Store(j.ballot.text(catchUpKey) != ""); j.CatchingUp() {
		if j.options.Stream == nil {
			return errors.New("this server has not caught up with its cluster yet: start it as a member of that cluster")
		}
		config.HeartbeatTimeout, config.ElectionTimeout = noElection, noElection
	}
	if config.NoSnapshotRestoreOnStart, err = j.recall(j.kept); err != nil {
		return err
	}
	j.recalled = j.Hub().Seq() > 0 && !j.CatchingUp()
	transport := j.transport()
	j.wire = transport.(raft.WithClose)
	if j.raft, err = raft.NewRaft(config, j.machine, retryingLog{j.logStore(), j}, j.ballot, j.kept, transport); err != nil {
		return errors.Join(err, j.wire.Close())
	}
	close(j.started)
	servers := j.raft.GetConfiguration().Configuration().Servers
	if j.layer == nil && (len(servers) != 1 || servers[0].ID != j.id) {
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
	j.spawn(func() { j.watch(observations) })
	j.spawn(func() { j.announcer.run(j.life) })
	j.spawn(j.compact)
	j.spawn(j.stock)
	j.spawn(j.settle)
	if j.layer != nil {
		j.layer.running.Go(j.layer.listen) // not before there is a raft to answer with
		j.spawn(j.compareChecksums)
		j.spawn(j.resignWhenStalled)
	}
	if len(servers) == 1 && servers[0].ID == j.id && !j.CatchingUp() {
		j.spawn(func() { j.elect(config, transport) })
	}
	return nil
}

// elect is for the only voter: nobody else could lead, and there is no reason
// to wait for a heartbeat. From the second voter on an election takes its
// ordinary time.
func (j *Journal) elect(config *raft.Config, transport raft.Transport) {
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

func (j *Journal) config() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = j.id
	c.HeartbeatTimeout = j.options.Heartbeat
	c.ElectionTimeout = j.options.Heartbeat
	c.LeaderLeaseTimeout = j.options.Heartbeat // the most that Raft allows; stepping down sooner elects no other leader sooner
	c.SnapshotInterval = 30 * time.Second
	c.SnapshotThreshold = 8192
	c.TrailingLogs = trailing
	c.NotifyCh = j.notify
	c.Logger = raftLogger(j.log)
	return c
}

// transport is raft's way to the other servers.
func (j *Journal) transport() raft.Transport {
	if j.options.Stream == nil {
		_, alone := raft.NewInmemTransport(aloneAddress)
		alone.Connect(alone.LocalAddr(), alone)
		return alone
	}
	j.layer = (&layer{
		stream: j.options.Stream, address: j.options.Address, log: j.log,
		self: j.greeting, check: j.check, read: func() (uint64, error) { return j.verify.join(j.stopped, journal.ErrNotLeader) },
		report: j.report, demote: j.demote, admit: j.admit, slowDisk: j.slowDisk,
	}).make()
	w := newWire(j.layer, j.peers, j.where, j.isVoter)
	w.resignedTerm = &j.resignedTerm
	return w
}

// report answers a greeting of purposeWho.
func (j *Journal) report(checksumAt uint64) answer {
	return answer{CatchingUp: j.CatchingUp(), LastIndex: j.raft.LastIndex(), Checksum: j.machine.checksums.at(checksumAt)}
}

// where is the address that a server was last seen at.
func (j *Journal) where(id raft.ServerID, configured raft.ServerAddress) raft.ServerAddress {
	if id == j.id {
		return raft.ServerAddress(j.options.Address)
	}
	for _, known := range j.known() {
		if known.ID == string(id) && known.Address != "" {
			return raft.ServerAddress(known.Address)
		}
	}
	return configured
}
