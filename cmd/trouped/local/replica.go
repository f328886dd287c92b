package local

import (
	"context"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
)

// openReplica opens this machine's replica of the journal: all of it on a
// server, what concerns the machine elsewhere.
func (p *process) openReplica(ctx context.Context) error {
	if p.cluster != nil && !p.cluster.server() {
		if err := p.cluster.follow(); err != nil {
			return err
		}
		p.replica.Store(p.cluster.remote.Hub())
		return nil
	}
	if err := p.openSealer(); err != nil { // before there is a journal: the key is never younger
		return err
	}
	d, err := readDataDir(p.settings.Dirs(), p.log)
	if err != nil {
		return err
	}
	if p.cluster != nil {
		p.raft, err = p.cluster.openJournal()
	} else {
		p.openAlone(ctx)
		o := d.journalOptions()
		o.Decode = p.sealer.Decoder(api.Decode)
		p.raft, err = raftlog.Open(o)
	}
	if err != nil {
		return p.explainJournalError(d, err)
	}
	p.replica.Store(p.raft.Hub())
	p.openHistory()
	return nil
}

// openHistory opens what this server keeps of the past. It runs without if it must.
func (p *process) openHistory() {
	o := history.Options{Dir: filepath.Join(p.settings.DataDir, historyDir), Hub: p.hub, Settled: p.raft.Settled(), Limits: p.settings.kept(), Log: p.log}
	o.Room = func() error { return checkSpareSpace(o.Dir) }
	var err error
	if p.history, err = history.Open(o); err != nil {
		p.log.Error("the change history is unavailable on this node: only other servers can answer \"troupe history\"", "error", err)
	}
}

// checkSpareSpace fails if writing optional data to dir, such as history or snapshots, would
// leave the journal less than twice the free space that it needs.
func checkSpareSpace(dir string) error {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return fmt.Errorf("statfs %s: %w", dir, err)
	}
	free, need := s.Bavail*uint64(s.Bsize), 2*raftlog.DefaultRoom().Least(s.Blocks*uint64(s.Bsize))
	if free < need {
		return fmt.Errorf("the disk is nearly full: %d MB are free in %s, and the last %d are reserved for the journal; free disk space", free>>20, dir, need>>20)
	}
	return nil
}

// forgetAll makes the replica an empty one, of which nothing is wanted.
func (p *process) forgetAll() { p.replica.Store(journal.NewHub(journal.NewState(api.Decode))) }

// hub is this machine's replica. It is empty until there is one.
func (p *process) hub() *journal.Hub { return p.replica.Load() }

// settled is closed when the replica shows what was committed before this agent.
func (p *process) settled() <-chan struct{} {
	if p.raft != nil {
		return p.raft.Settled()
	}
	return p.cluster.remote.Settled()
}

func (p *process) journalDir() string { return filepath.Join(p.settings.DataDir, journalName) }

// openSealer creates the keys of a new node; prepareDataDir has refused a node that lost them.
func (p *process) openSealer() (err error) {
	if p.sealer == nil {
		p.sealer, err = seal.Load(filepath.Join(p.settings.DataDir, sealKey))
	}
	return err
}
