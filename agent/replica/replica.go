// Package replica opens a node's copy of the cluster state: the journal (the Raft datastore) and the
// change history on a server or a single node, and a feed (a watch stream from a server) on a worker node.
// It also saves and restores snapshots.
package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/internal/repolock"
)

// Replica is a node's open copy of the cluster state.
type Replica struct {
	Hub     func() *journal.Hub // returns the in-memory state
	Sealer  *seal.Sealer        // has the keys that protect Secrets on this node's disk
	Journal *raftlog.Journal    // nil on a worker node
	History *history.Store      // nil on a worker node, or if it could not be opened

	BackupLocks *repolock.Locks // in use while this node is the leader

	feed     *feed.Remote // of a worker node
	cluster  *member.Cluster
	settings *settings.Settings
	log      *slog.Logger
}

// Open opens the replica. cluster is nil on a single node.
func Open(s *settings.Settings, cluster *member.Cluster, log *slog.Logger) (r *Replica, err error) {
	r = &Replica{Hub: cluster.Hub, BackupLocks: &repolock.Locks{}, cluster: cluster, settings: s, log: log}
	if cluster.IsWorker() {
		if r.feed, err = cluster.OpenFeed(); err != nil {
			return nil, err
		}
		r.Sealer = r.feed.Sealer()
		return r, nil
	}
	d, err := datadir.Read(s.Dirs(), log)
	if err != nil {
		return nil, err
	}
	if cluster != nil {
		r.Journal, r.Sealer, err = cluster.OpenJournal(d)
	} else {
		err = r.openSingle(d)
	}
	if err != nil {
		return nil, err
	}
	r.openHistory()
	return r, nil
}

// openSingle creates a new node's keys before its journal, so that a journal without keys proves a loss.
func (r *Replica) openSingle(d *datadir.Dir) (err error) {
	if r.Sealer, err = seal.Load(filepath.Join(d.Data, datadir.SealKey)); err != nil {
		return err
	}
	o := d.JournalOptions()
	o.Decode = r.Sealer.Decoder(api.Decode)
	r.Journal, err = raftlog.Open(o)
	r.Hub = r.Journal.Hub
	return d.AdviseOnJournal(err)
}

// openHistory only logs a failure, because the node works without a history.
func (r *Replica) openHistory() {
	o := history.Options{Dir: filepath.Join(r.settings.DataDir, datadir.HistoryDir), Hub: r.Hub, Settled: r.Journal.Settled(), Limits: r.settings.HistoryLimits(), Log: r.log}
	o.Room = func() error { return checkSpareSpace(o.Dir) }
	var err error
	if r.History, err = history.Open(o); err != nil {
		r.log.Error("the change history is unavailable on this node: only other servers can answer \"troupe history\"", "error", err)
	}
}

// checkSpareSpace fails if writing optional data to dir, such as history or snapshots, would
// leave the journal less than twice the free space that it needs.
func checkSpareSpace(dir string) error {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return fmt.Errorf("statfs %s: %w", dir, err)
	}
	blockSize := uint64(s.Bsize)
	free := s.Bavail * blockSize
	need := 2 * raftlog.DefaultRoom().Least(s.Blocks*blockSize)
	if free < need {
		return fmt.Errorf("the disk is nearly full: %d MB are free in %s, and the last %d are reserved for the journal; free disk space", free>>20, dir, need>>20)
	}
	return nil
}

// Close closes the replica. r can be nil.
func (r *Replica) Close() (err error) {
	switch {
	case r == nil:
		return nil
	case r.feed != nil:
		r.feed.Close()
		return nil
	case r.History != nil:
		err = r.History.Close()
	}
	return errors.Join(err, r.Journal.Close())
}

// Await returns once the replica shows what this node must run. Until then it can be empty, and
// the node tree would remove running pods, Service rules and DNS names.
func (r *Replica) Await(ctx context.Context) (err error) {
	r.log.Debug("waiting for the local replica to catch up")
	if r.feed != nil {
		_, err := r.cluster.AwaitReplica(ctx, r.feed.Settled(), nil)
		return err
	}
	// Settled needs a quorum. A server that has restored its previous state from disk (Recalled) gives up after a
	// timeout and runs from that state. A new server has nothing to fall back on, so it keeps waiting.
	var noQuorum <-chan time.Time
	_, registered := r.Hub().Get(api.Key{Resource: "nodes", Name: r.settings.Name})
	hasLastKnownState := registered && r.Journal.Recalled()
	if hasLastKnownState {
		noQuorum = time.After(member.QuorumTimeout)
	}
	current, err := r.cluster.AwaitReplica(ctx, r.Journal.Settled(), noQuorum)
	if err != nil || current {
		return err
	}
	if progress := r.Journal.CatchUpProgress(); progress != "" {
		r.log.Info("this server is catching up with the leader, and runs its last known pods meanwhile", "progress", progress)
	} else {
		r.log.Warn("the control plane has no quorum: this node keeps running its last known pods, and no changes are possible")
	}
	return nil
}

// Disconnected reports whether the replica currently receives no changes.
func (r *Replica) Disconnected() bool {
	if r.feed != nil {
		return !r.feed.Status().Current
	}
	leader, _ := r.Journal.Leader()
	return leader == ""
}

// LastContact returns, on the leader, how long ago each server responded, by Raft ID.
func (r *Replica) LastContact() map[string]time.Duration {
	contact := map[string]time.Duration{}
	for _, s := range r.Journal.Servers() {
		contact[s.ID] = s.LastContact
	}
	return contact
}
