package raftlog

import (
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// Options says where a Journal is and with whom it talks.
type Options struct {
	Dir    string // of its own; made if need be
	Decode journal.Decoder
	Log    *slog.Logger

	// Cluster is the name of the cluster. A directory belongs to the first one
	// that it is opened with; another is refused, by the directory and by other
	// servers. Empty: not looked at.
	Cluster string
	// Stream reaches the other servers, and Close closes it. nil: there are none.
	Stream Stream
	// Address is what others reach this server by, host:port. It may be another
	// one at each start.
	Address string
	// ID is a new server's, which no other server may ever have; empty: one is
	// made up. A directory that has a journal keeps the one that it has.
	ID string
	// Join: a new server waits until the leader of a cluster adds it
	// (Journal.AddServer). Otherwise it makes a journal of its own, as its only
	// voter. A directory that has a journal goes on with that.
	Join bool
	// HasPeers says that other servers may have the journal. A damaged journal is then
	// set aside and rebuilt from the leader.
	HasPeers bool
	// Existed says that other files show that Dir has held a journal before. An empty
	// Dir is then damage, not a new journal.
	Existed bool
	// Outdated, if not empty, says how the caller knows that Dir is an older copy.
	Outdated string
	// CatchUp keeps the journal, but takes this server's vote until it has caught up with a
	// leader. The other servers must have a quorum.
	CatchUp bool
	// Admit, if set, rejects a peer. It is called for each connection and each read.
	Admit func(Peer) error
	// Watermark is the file that records how far the journal has come. Outside Dir it
	// also reveals the loss or rollback of all of Dir. Empty: a file in Dir.
	Watermark string
	// CompareInterval is how often the server compares its state's checksum with the
	// voters'; 0: 1 min.
	CompareInterval time.Duration
	// Known returns the servers that are known to be alive, or not to be, with
	// the addresses that they were last seen at; it is asked often and must not
	// block. Servers that it does not name are not judged. nil: nobody is ever
	// removed, and addresses are those of AddServer.
	Known func() []KnownServer
	// Heartbeat is how long followers wait for a silent leader before they start an election,
	// and how long a leader waits for a quorum before it steps down. The default is 500 ms.
	// Hosts that stall need more. It must be the same on all servers.
	Heartbeat time.Duration
	// StableTime is how long a new server must have kept up before it gets a
	// vote; 0: 10 s.
	StableTime time.Duration
	// DeadTime is how long a server must have been known not to be alive before
	// it is removed, if enough others are there; 0: 1 min.
	DeadTime time.Duration

	Room Room // without figures: those of DefaultRoom
	// SegmentSize is the size of the log's files; 0: 16 MB.
	SegmentSize int64
	// SnapshotBytes is after how much log a snapshot is due, unless the last was larger; 0: 64 MB.
	SnapshotBytes int64
}

func (o *Options) complete() error {
	if o.Room.Most == 0 && o.Room.Percent == 0 && o.Room.Reserve == 0 {
		stat := o.Room.Stat
		o.Room = DefaultRoom()
		o.Room.Stat = stat
	}
	if o.SegmentSize == 0 {
		o.SegmentSize = 16 << 20
	}
	if o.SnapshotBytes == 0 {
		o.SnapshotBytes = 64 << 20
	}
	if o.Heartbeat == 0 {
		o.Heartbeat = 500 * time.Millisecond
	}
	if o.StableTime == 0 {
		o.StableTime = 10 * time.Second
	}
	if o.DeadTime == 0 {
		o.DeadTime = time.Minute
	}
	if o.CompareInterval == 0 {
		o.CompareInterval = time.Minute
	}
	return os.MkdirAll(o.Dir, 0o700)
}

func (o *Options) watermark() string { return cmp.Or(o.Watermark, filepath.Join(o.Dir, "watermark")) }
