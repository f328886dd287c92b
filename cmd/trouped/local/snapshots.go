package local

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"github.com/troupe-sh/troupe/apiserver/members"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/restore"
)

// members is what whoever keeps a whole journal answers operators with, in a
// cluster or alone.
func (p *process) members() members.Deps {
	return members.Deps{
		Hub: p.hub(), Epoch: func() journal.Epoch { return p.hub().Snapshot().Epoch() }, Leads: p.agent.Leads, Verify: p.agent.Verify,
		Save: func(w io.Writer) error {
			_, err := p.raft.SaveSnapshot(w)
			return err
		},
		Restore: p.restore,
	}
}

// restore replaces the cluster state with a snapshot, and returns when writes are accepted again.
func (p *process) restore(ctx context.Context, r io.Reader, keys []byte) (objects int, err error) {
	here := restore.Here{Services: p.settings.Services.Prefix, Own: p.sealer}
	if len(keys) > 0 {
		if here.Theirs, err = seal.Parse(bytes.NewReader(keys)); err != nil {
			return 0, fmt.Errorf("--seal-key: %w", err)
		}
	}
	saved, err := p.raft.Restore(ctx, r, here.Amend)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, majorityWait)
	defer cancel()
	if err := p.agent.AwaitControl(ctx); err != nil { // the restore itself has succeeded
		p.log.Warn("this server does not accept writes yet after the restore", "error", err)
	}
	return saved.Objects, nil
}
