package datadir

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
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

// keepRequiredFeatures adds the features that the data directory requires to s, which replaces the journal and can
// predate them. The cluster would otherwise admit agents that this server's state is too new for.
func (d *Dir) keepRequiredFeatures(s *journal.State) (*journal.State, error) {
	format, err := d.Format()
	if err != nil {
		return nil, err
	}
	required := slices.Compact(slices.Sorted(slices.Values(append(features.Enabled(s), format.Features...))))
	record, ok := s.Get(features.Holder)
	if !ok || slices.Equal(required, features.Enabled(s)) {
		return s, nil
	}
	stored, err := journal.Decode[*corev1.Namespace](record)
	if err != nil {
		return nil, err
	}
	ns := stored.DeepCopy()
	metav1.SetMetaDataAnnotation(&ns.ObjectMeta, features.Annotation, strings.Join(required, ","))
	value, err := api.Encode(ns)
	if err != nil {
		return nil, err
	}
	return s.Amended([]journal.Change{{Key: record.Key, Value: value, Index: record.Index}})
}
