package raftlog

import (
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// Options configures a Journal.
type Options struct {
	Dir    string // used only by the journal; created if missing
	Decode journal.Decoder
	Log    *slog.Logger

	// Cluster is the cluster's name. Dir is bound to the first name that it is opened with; both Open and
	// other servers reject a different one. An empty name is not checked.
	Cluster string
	// Stream connects to the other servers, and Close closes it. It is nil in a single-node cluster.
	Stream Stream
	// Address is this server's advertised host:port. It may change between restarts.
	Address string
	// ID is the Raft ID for a new server, and must never be reused. It is generated if empty. An existing
	// journal keeps its ID.
	ID string
	// Join makes a new server wait for a leader's [Journal.AddServer] instead of bootstrapping a cluster.
	// It has no effect on an existing journal.
	Join bool
	// HasPeers means that other servers may have the journal. A damaged journal is then moved aside and
	// rebuilt from the leader.
	HasPeers bool
	// Existed means that other files prove that Dir once held a journal. An empty Dir is then data loss.
	Existed bool
	// Outdated, if not empty, is the caller's evidence that Dir is an older copy.
	Outdated string
	// CatchUp keeps the journal, but makes this server a non-voter until it has caught up with a leader.
	// The other servers must have a quorum.
	CatchUp bool
	// Admit, if set, rejects a peer. It is called for each connection and each read.
	Admit func(Peer) error
	// Claim is passed to the Admit of each peer. It distinguishes copies of a server that share an address.
	Claim string
	// Watermark is the file that records the journal's durable progress. Outside Dir it also reveals the
	// loss or rollback of all of Dir. The default is a file in Dir.
	Watermark string
	// CompareInterval is how often the state's checksum is compared with the voters'. The default is 1 min.
	CompareInterval time.Duration
	// Known returns the servers' liveness and last seen addresses. It is called often and must not block.
	// Servers that it omits are not considered dead. If it is nil, no server is removed automatically, and
	// addresses come only from AddServer.
	Known func() []KnownServer
	// Departing, if set, reports whether a server is about to stop for good. The leader demotes such a server, and does
	// not promote it again. It is called often and must not block.
	Departing func(id string) bool
	// Heartbeat is how long followers wait for the leader before they start an election, and how long a
	// leader waits for a quorum before it steps down. The default is 500 ms. Hosts that stall need more.
	// It must be the same on all servers.
	Heartbeat time.Duration
	// StableTime is how long a new server must be healthy before it becomes a voter. The default is 10 s.
	StableTime time.Duration
	// DeadTime is how long a server must be dead before it is removed, provided that enough voters remain.
	// The default is 1 min.
	DeadTime time.Duration

	Room Room // free space thresholds; DefaultRoom if all are zero
	// SegmentSize is the size of a log file. The default is 16 MB.
	SegmentSize int64
	// SnapshotBytes of log trigger a snapshot, unless the last snapshot was larger. The default is 64 MB.
	SnapshotBytes int64
}

func (o *Options) applyDefaults() error {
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

func (o *Options) watermarkPath() string {
	return cmp.Or(o.Watermark, filepath.Join(o.Dir, "watermark"))
}
