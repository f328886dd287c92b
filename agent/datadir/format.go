package datadir

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/build"
)

// checkFormat refuses a data directory that requires a feature which this agent lacks.
func checkFormat(dirs agentdirs.Dirs) error {
	format, err := dirs.Format()
	if err != nil {
		return err
	}
	if unknown := features.Unknown(format.Features); len(unknown) > 0 {
		return lifecycle.RefusedError{Err: fmt.Errorf("this version of Troupe (%s) is too old for the data directory %s, which uses %s: install %s or newer; nothing was changed",
			build.KubeletVersion(), dirs.Data, strings.Join(unknown, ", "), format.Version)}
	}
	return nil
}

// CheckUpgrade returns an error if this version would refuse the data directory of the running agent. It changes nothing.
func CheckUpgrade(s *settings.Settings) error {
	return cmp.Or(checkFormat(s.Dirs()), s.Unchanged())
}

// CheckFeatures refuses a cluster that requires a feature which this agent lacks.
func CheckFeatures(state *journal.State) error {
	if err := features.CheckAgent(state, "the cluster"); err != nil {
		return lifecycle.RefusedError{Err: err}
	}
	return nil
}

// FormatService copies the cluster's required features to the data directory. It makes the agent
// exit at one that the agent lacks.
func FormatService(dirs agentdirs.Dirs, hub *journal.Hub, exit lifecycle.Exit) lifecycle.Service {
	return lifecycle.Service{Name: "data-format", Purpose: "records the features that the data directory requires", Run: func(ctx context.Context) error {
		var recorded []string
		changed := func(s *journal.State) bool { return !slices.Equal(features.Enabled(s), recorded) }
		for hub.Until(ctx, changed, features.Holder.Resource) == nil {
			state := hub.Snapshot()
			if err := CheckFeatures(state); err != nil {
				exit(err)
				break
			}
			recorded = features.Enabled(state)
			if err := dirs.Require(build.KubeletVersion(), recorded...); err != nil {
				return fmt.Errorf("cannot record the data directory's format, so an older agent would not refuse to start: %w", err)
			}
		}
		return nil
	}}
}
