package replica

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	scheduled "github.com/troupe-sh/troupe/actors/node/snapshots"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/member"
	"github.com/troupe-sh/troupe/apiserver/members"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/restore"
	"github.com/troupe-sh/troupe/cluster/snapshots"
	"github.com/troupe-sh/troupe/runtime/disk/service"
)

// Members returns the dependencies of the gRPC service Members that need only the journal.
func (r *Replica) Members(a *agent.Agent) members.Deps {
	return members.Deps{
		Hub: r.Hub(), Epoch: func() journal.Epoch { return r.Hub().Snapshot().Epoch() }, Leads: a.Leads, Verify: a.Verify,
		Save: func(w io.Writer) error {
			_, err := r.Journal.SaveSnapshot(w)
			return err
		},
		Restore: func(ctx context.Context, from io.Reader, keys []byte) (int, []string, error) {
			return r.restore(ctx, a, from, keys)
		},
	}
}

// restore replaces the cluster state with a snapshot, and returns when writes are accepted again.
func (r *Replica) restore(ctx context.Context, a *agent.Agent, from io.Reader, keys []byte) (objects int, warnings []string, err error) {
	// target adapts the snapshot to this cluster. Own are this node's encryption keys, and Theirs those of the
	// node that saved the snapshot.
	target := restore.Here{Services: r.settings.Services.Prefix, Network: r.settings.Network, Own: r.Sealer}
	target.Warn = func(warning string) { warnings = append(warnings, warning) }
	if len(keys) > 0 {
		if target.Theirs, err = seal.Parse(bytes.NewReader(keys)); err != nil {
			return 0, nil, fmt.Errorf("--seal-key: %w", err)
		}
	}
	saved, err := r.Journal.Restore(ctx, from, target.Amend)
	if err != nil {
		return 0, nil, err
	}
	for _, warning := range warnings { // the client may have disconnected
		r.log.Warn("a part of the restored snapshot does not fit this cluster", "warning", warning)
	}
	ctx, cancel := context.WithTimeout(ctx, member.QuorumTimeout)
	defer cancel()
	if err := a.AwaitControl(ctx); err != nil { // the restore itself has succeeded
		r.log.Warn("this server does not accept writes yet after the restore", "error", err)
	}
	return saved.Objects, warnings, nil
}

// noRepository as snapshots.repository keeps state snapshots out of all repositories.
const noRepository = "none"

// StateBackups returns the schedule on which the leader backs up the cluster state.
func (r *Replica) StateBackups() persistentvolumes.StateBackups {
	c := r.settings.Snapshots
	if c.Repository == noRepository {
		return persistentvolumes.StateBackups{NoRepository: true}
	}
	return persistentvolumes.StateBackups{Interval: c.Interval.Duration, Keep: c.Keep, Repository: c.Repository}
}

// ScheduledSnapshots returns nil on a worker node, and if snapshots are turned off.
func (r *Replica) ScheduledSnapshots(a *agent.Agent) scheduled.Store {
	if r.Journal == nil || r.settings.Snapshots.Interval.Duration == 0 {
		return nil
	}
	dir := snapshots.Dir(r.settings.DataDir)
	store := &snapshots.Store{
		Dir: dir, Keep: r.settings.Snapshots.Keep, Interval: r.settings.Snapshots.Interval.Duration,
		Save: r.State(a).Save, CheckSpace: func() error { return checkSpareSpace(dir) },
	}
	a.Metrics.MustRegister(store.Metric(), store.IntervalMetric())
	return store
}

// State returns the source of state backups; nil on a worker node.
func (r *Replica) State(a *agent.Agent) service.State {
	if r.Journal == nil {
		return nil
	}
	return serverState{r, a}
}

// serverState implements [service.State].
type serverState struct {
	replica *Replica
	agent   *agent.Agent
}

// Save fails without a leader, so that a stale replica never rotates out a newer snapshot.
func (s serverState) Save(ctx context.Context, w io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := s.agent.Verify(ctx); err != nil {
		return fmt.Errorf("cannot confirm that this server is up to date: %w", err)
	}
	_, err := s.replica.Journal.SaveSnapshot(w)
	return err
}

func (s serverState) Keys() ([]byte, error) {
	return seal.Export(filepath.Join(s.replica.settings.DataDir, datadir.SealKey))
}
