// Package raftlog implements the journal with hashicorp/raft. A write is committed when
// a quorum of the voters has stored it on disk. A cluster may have a single voter.
//
// Raft elects the leader and commits entries. The files of this package add:
//
//	identity.go    this server's identity, and which peers it accepts
//	transport.go   the handshake that rejects servers of other clusters
//	slowlinks.go   limits and deadlines of large requests; backlog.go reports their progress
//	promotion.go   connections that are opened before a server gets its vote
//	admit.go       the caller's veto of a peer, such as a superseded copy of a server
//	replay.go      local replay at startup, before a leader is known
//	leadership.go  notifications of leader changes
//	propose.go     writes
//	read.go        reads that are confirmed by a quorum
//	servers.go     membership changes; autopilot.go automates them
//	compact.go     snapshots; reserve.go and diskspace.go handle a full disk
//	stall.go       a leader whose disk has stalled resigns
//	unreadable.go  retries of failed reads of the log
//	restore.go     saving and restoring state while the journal runs
//	inspect.go     detection of data loss at startup, using watermark.go
//	repair.go      how Open repairs damage; catchup.go: catching up as a non-voter
//	checksums.go   periodic comparison of the replicas
//	offline.go     checking, recovering and replacing a journal that is not open
package raftlog

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/diskprobe"
)

// Journal implements [journal.Journal].
type Journal struct {
	*lifecycle
	stores
	options Options
	id      raft.ServerID
	log     *slog.Logger

	raft      *raft.Raft
	fsm       *fsm
	network   *streamLayer // nil without Options.Stream
	transport raft.WithClose
	replayed  bool          // startup restored the previous run's state from disk
	started   chan struct{} // closed when raft is set
	synced    chan struct{} // closed once everything committed before Open is applied

	catchingUp       atomic.Bool
	demoting         atomic.Bool // a demotion is in progress
	reloadMu         sync.Mutex  // guards changes of Raft's reloadable settings
	checksumMismatch atomic.Bool // the last comparison found another checksum on a voter
	diverged         chan error  // see Diverged
	rebuilt          lastRebuild

	diskProber   *diskprobe.Prober
	resignedTerm atomic.Uint64 // the last term in which this server resigned
	transferTerm atomic.Uint64 // the last term in which this server tried to transfer leadership
	resigning    chan struct{} // notifies watchLeadership of a resignation
	retriedRead  writeTimer    // set by retryingLog

	space            *spaceMonitor
	snapshotRequests chan struct{}

	proposeMu sync.RWMutex // held exclusively by Restore
	membersMu sync.Mutex   // keeps an address update from adding a server that was just removed

	leaderTerm     atomic.Uint64 // set once this leader has applied earlier terms' entries; otherwise 0
	leaderNotify   chan bool     // Raft's leadership notifications
	newIncarnation chan struct{} // signaled when a restore or recovery has replaced the state
	notifier       notifier
	autopilot      autopilotDelegate

	followers     *progressTracker
	backlogs      backlogTracker
	leaderReads   readBatcher // read index requests confirmed by a quorum
	followerReads readBatcher // read index requests forwarded to the leader
	leaderConn    leaderConnCache

	closeOnce sync.Once
	closeErr  error
}

var _ journal.Journal = (*Journal)(nil)

// Open opens the journal in o.Dir, or creates it there unless o.Join is set. If the journal
// has lost data and o.HasPeers is not set, the error wraps a [*DamageError].
func Open(o Options) (*Journal, error) {
	j, err := open(o, nil)
	if err != nil {
		return nil, fmt.Errorf("open journal %s: %w", o.Dir, err)
	}
	return j, nil
}

// open is Open with a hook that lets tests modify the stores before Raft starts.
func open(o Options, prepare func(*Journal)) (_ *Journal, err error) {
	switch {
	case o.Stream != nil && o.Address == "":
		return nil, errors.New("no advertised address is configured for this server")
	case o.Stream == nil && (o.Join || o.HasPeers || o.Address != ""):
		return nil, errors.New("an address, peers and joining require a network transport")
	}
	j, err := newJournal(o)
	if err != nil {
		if o.Stream != nil {
			err = errors.Join(err, o.Stream.Close())
		}
		return nil, err
	}
	if prepare != nil {
		prepare(j)
	}
	if err := j.start(); err != nil {
		j.cancel()
		if j.transport == nil && o.Stream != nil {
			err = errors.Join(err, o.Stream.Close())
		}
		return nil, errors.Join(err, j.closeStores())
	}
	return j, nil
}

// newJournal opens the stores and builds a Journal without starting Raft.
func newJournal(o Options) (*Journal, error) {
	if err := o.applyDefaults(); err != nil {
		return nil, err
	}
	disk, err := openStores(o)
	if err != nil {
		return nil, err
	}
	j := &Journal{
		lifecycle:        newLifecycle(),
		stores:           disk,
		options:          o,
		log:              o.Log,
		started:          make(chan struct{}),
		synced:           make(chan struct{}),
		diverged:         make(chan error, 1),
		snapshotRequests: make(chan struct{}, 1),
		leaderNotify:     make(chan bool),
		newIncarnation:   make(chan struct{}, 1),
		notifier:         notifier{wake: make(chan struct{}, 1)},
		followers:        newProgressTracker(),
		diskProber:       newProber(o.Dir),
		resigning:        make(chan struct{}),
	}
	j.leaderReads = readBatcher{fetch: j.confirmReadIndex, spawn: j.spawn}
	j.followerReads = readBatcher{fetch: j.forwardReadIndex, spawn: j.spawn}
	j.fsm = &fsm{
		decode: o.Decode, hub: journal.NewHub(journal.NewState(o.Decode)),
		snapshotThreshold: o.SnapshotBytes, snapshotRequests: j.snapshotRequests, newIncarnation: j.newIncarnation, applied: j.applied, watermark: j.watermark, log: o.Log,
	}
	if o.Stream != nil {
		j.fsm.checksums = &checksums{}
	}
	j.space = newSpaceMonitor(o.Room, o.Dir, j.wal.reserveLeft, j.fsm.appliedBytes.Load, j.snapshotRequests, o.Log)
	j.fsm.lowSpace = j.space.isLow
	if err := j.loadIdentity(); err != nil {
		j.cancel()
		return nil, errors.Join(err, j.closeStores())
	}
	return j, nil
}

// Hub implements [journal.Journal].
func (j *Journal) Hub() *journal.Hub { return j.fsm.hub }
