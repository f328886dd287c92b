package local

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/place"
)

// recordFormatRetry is the delay after the format could not be written, as on a full disk.
const recordFormatRetry = 10 * time.Second

// checkFormat refuses a data directory that requires a feature which this agent lacks.
func checkFormat(dirs place.Dirs) error {
	format, err := dirs.Format()
	if err != nil {
		return err
	}
	if unknown := features.Unknown(format.Features); len(unknown) > 0 {
		return RefusedError{fmt.Errorf("this version of Troupe (%s) is too old for the data directory %s, which uses %s: install %s or newer; nothing was changed",
			build.KubeletVersion(), dirs.Data, strings.Join(unknown, ", "), format.Version)}
	}
	return nil
}

// followFeatures refuses a cluster that requires a feature which this agent lacks, now or later.
// Until ctx ends, it copies the cluster's required features to the data directory.
func (p *process) followFeatures(ctx context.Context) error {
	hub := p.hub()
	if err := features.CheckAgent(hub, "the cluster"); err != nil {
		return RefusedError{err}
	}
	go func() {
		var recorded []string
		changed := func(s *journal.State) bool { return !slices.Equal(features.Enabled(s), recorded) }
		for hub.Until(ctx, changed, features.Holder.Resource) == nil {
			state := hub.Snapshot()
			if err := features.CheckAgent(state, "the cluster"); err != nil {
				p.stop(RefusedError{err})
				return
			}
			enabled := features.Enabled(state)
			err := p.settings.Dirs().Require(build.KubeletVersion(), enabled...)
			if err == nil {
				recorded = enabled
				continue
			}
			p.log.Warn("cannot record the data directory's format; an older agent would not refuse to start", "error", err)
			select {
			case <-time.After(recordFormatRetry):
			case <-ctx.Done():
				return
			}
		}
	}()
	return nil
}
