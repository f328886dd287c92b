// Package raftlog implements the journal with hashicorp/raft. A write is committed when
// a quorum of the voters has stored it on disk. A cluster may have a single voter.
//
// Raft elects the leader and commits entries. The files of this package add:
//
//	identity.go    this server's identity, and which peers it accepts
//	wire.go        the handshake that rejects servers of other clusters
//	admit.go       the caller's veto of a peer, such as a superseded copy of a server
//	recall.go      local replay at startup, before a leader is known
//	leadership.go  notifications of leader changes
//	propose.go     writes
//	read.go        reads that are confirmed by a quorum
//	servers.go     membership changes; autopilot.go automates them
//	compact.go     snapshots; stock.go and room.go handle a full disk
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
	*life
	stores
	options Options
	id      raft.ServerID
	log     *slog.Logger

	raft     *raft.Raft
	machine  *machine
	layer    *layer // nil without Options.Stream
	wire     raft.WithClose
	recalled bool
	started  chan struct{} // closed when raft is set
	settled  chan struct{}

	catchingUp atomic.Bool
	demoting   atomic.Bool // a demotion is in progress
	reloading  sync.Mutex  // guards changes of Raft's reloadable settings
	mismatch   atomic.Bool // the last comparison found another checksum on a voter
	diverged   chan error
	rebuilt    lastRebuild

	prober       *diskprobe.Prober
	resignedTerm atomic.Uint64 // the last term in which this server resigned
	resigning    chan struct{}
	retriedRead  writeTimer // set by retryingLog

	room      *room
	snapshots chan struct{} // asks for one

	proposing sync.RWMutex // a restore is alone

	term      atomic.Uint64 // in which this server leads and shows what earlier leaders committed; 0: none
	notify    chan bool     // from raft: this server leads, or does no longer
	raised    chan struct{} // the incarnation is another
	announcer announcer
	autopilot pilot

	peers  *peers
	verify rounds // among the voters, on the leader
	asks   rounds // of the leader, on others
	asker  asker

	once     sync.Once
	closeErr error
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

// open lets tests reach the stores before raft does.
func open(o Options, prepare func(*Journal)) (_ *Journal, err error) {
	switch {
	case o.Stream != nil && o.Address == "":
		return nil, errors.New("no advertised address is configured for this server")
	case o.Stream == nil && (o.Join || o.HasPeers || o.Address != ""):
		return nil, errors.New("an address, peers and joining require a network transport")
	}
	j, err := assemble(o)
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
		j.stop()
		if j.wire == nil && o.Stream != nil {
			err = errors.Join(err, o.Stream.Close())
		}
		return nil, errors.Join(err, j.closeStores())
	}
	return j, nil
}

// assemble makes a journal of what is on disk, without raft.
func assemble(o Options) (*Journal, error) {
	if err := o.complete(); err != nil {
		return nil, err
	}
	disk, err := openStores(o)
	if err != nil {
		return nil, err
	}
	j := &Journal{
		life:      newLife(),
		stores:    disk,
		options:   o,
		log:       o.Log,
		started:   make(chan struct{}),
		settled:   make(chan struct{}),
		diverged:  make(chan error, 1),
		snapshots: make(chan struct{}, 1),
		notify:    make(chan bool),
		raised:    make(chan struct{}, 1),
		announcer: announcer{wake: make(chan struct{}, 1)},
		peers:     newPeers(),
		prober:    newProber(o.Dir),
		resigning: make(chan struct{}),
	}
	j.verify = rounds{ask: j.askVoters, spawn: j.spawn}
	j.asks = rounds{ask: j.askLeader, spawn: j.spawn}
	j.machine = &machine{
		decode: o.Decode, hub: journal.NewHub(journal.NewState(o.Decode)),
		every: o.SnapshotBytes, ask: j.snapshots, raised: j.raised, mark: j.mark, watermark: j.watermark, log: o.Log,
	}
	if o.Stream != nil {
		j.machine.checksums = &checksums{}
	}
	j.room = newRoom(o.Room, o.Dir, j.disk.left, j.machine.taken.Load, j.snapshots, o.Log)
	j.machine.low = j.room.isLow
	if err := j.identify(); err != nil {
		j.stop()
		return nil, errors.Join(err, j.closeStores())
	}
	return j, nil
}

// Hub implements [journal.Journal].
func (j *Journal) Hub() *journal.Hub { return j.machine.hub }
