package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// WithStateBackups adds to the snapshot command those that work on the snapshots in a backup repository.
func WithStateBackups(snapshot *cobra.Command, a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	v := &volumes{agent: a, IOStreams: streams}
	snapshot.AddCommand(v.newStateBackups(), v.newRestoreFrom())
	return snapshot
}

func (v *volumes) newStateBackups() *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "backups [REPOSITORY]",
		Short: "List the state snapshots in a backup repository",
		Args:  cobra.MaximumNArgs(1),
		RunE: v.run(func(ctx context.Context, args []string) error {
			secret, err := v.stateRepository(ctx, args)
			if err != nil {
				return err
			}
			name := persistent.RepositoryName(secret)
			v.warnOfStateError(secret)
			all, err := v.client.StateBackups(ctx, name)
			switch {
			case err != nil:
				return err
			case format != "":
				return output.Messages(v.Out, format, all)
			case len(all) == 0:
				fmt.Fprintf(v.ErrOut, "No state snapshots in repository %s.\n", name)
				return nil
			}
			thisCluster, err := v.clusterUID(ctx)
			if err != nil {
				return err
			}
			rows := [][]string{{"BACKUP", "AS OF", "SIZE", "CLUSTER"}}
			for _, b := range all {
				cluster := b.ClusterUid
				if cluster == thisCluster {
					cluster += " (this cluster)"
				}
				rows = append(rows, []string{b.Id, b.Moment.AsTime().Local().Format(time.DateTime), output.BinarySize(b.Bytes), cluster})
			}
			return output.Table(v.Out, rows)
		}),
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	return cmd
}

// stateRepository returns the repository that args name, or else the one that state backups go to by default.
func (v *volumes) stateRepository(ctx context.Context, args []string) (*corev1.Secret, error) {
	if len(args) > 0 {
		return v.client.BackupRepository(ctx, args[0])
	}
	all, err := v.allRepositories(ctx)
	if secret := persistent.StateRepository(all); secret != nil || err != nil {
		return secret, err
	}
	return nil, persistent.NoRepository(persistent.DefaultRepository)
}

func (v *volumes) warnOfStateError(secret *corev1.Secret) {
	if failure := persistent.RepositoryStatusOf(secret).StateError; failure != "" {
		fmt.Fprintf(v.ErrOut, "Warning: the last state backup to repository %s failed: %s\n", persistent.RepositoryName(secret), failure)
	}
	if failure := persistent.RepositoryStatusOf(secret).ImagesError; failure != "" {
		fmt.Fprintf(v.ErrOut, "Warning: the last state backup to repository %s lacks cluster images: %s\n", persistent.RepositoryName(secret), failure)
	}
}

// clusterUID identifies the cluster across restores.
func (v *volumes) clusterUID(ctx context.Context) (string, error) {
	ns, err := sdk.For[*corev1.Namespace](v.client).Get(ctx, metav1.NamespaceSystem, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	return string(ns.UID), nil
}

func (v *volumes) newRestoreFrom() *cobra.Command {
	var id string
	var skipImages bool
	cmd := &cobra.Command{
		Use:   "restore-from REPOSITORY",
		Short: "Restore cluster state from a snapshot in a backup repository",
		Long: templates.LongDesc(`
			Replace all objects with those of a snapshot in a backup repository. Run it on the leader or
			on a single-node cluster. The repository also holds the key that encrypts the snapshot's Secrets,
			and the pushed and loaded images that its workloads use. To be able to undo the restore, run
			"troupe snapshot save" first.

			Without --backup, the repository must hold the snapshots of exactly one cluster other than
			this one, and the newest is restored.`),
		Example: templates.Examples(`
			# Recover objects and volumes on a fresh node
			troupe volume repository default /srv/backups --key-file key.txt
			troupe snapshot restore-from default
			troupe volume restore --missing`),
		Args: cobra.ExactArgs(1),
		RunE: v.run(func(ctx context.Context, args []string) error { return v.restoreState(ctx, args[0], id, skipImages) }),
	}
	cmd.Flags().StringVar(&id, "backup", "", "ID of the snapshot to restore, or a prefix of it; \"troupe snapshot backups\" lists the IDs")
	cmd.Flags().BoolVar(&skipImages, "skip-images", false, "Do not restore the cluster images that the snapshot's workloads use")
	return cmd
}

func (v *volumes) restoreState(ctx context.Context, repository, id string, skipImages bool) error {
	if err := v.agent.RequireExplicitTarget(); err != nil {
		return err
	}
	secret, err := v.client.BackupRepository(ctx, repository)
	if err != nil {
		return err
	}
	from, _, err := persistent.RepositoryOf(secret, persistent.StatePath)
	if err != nil {
		return err
	}
	all, err := v.client.Backups(ctx, from)
	if err != nil {
		return err
	}
	thisCluster, err := v.clusterUID(ctx)
	if err != nil {
		return err
	}
	b, err := chooseStateBackup(all, id, thisCluster)
	if err != nil {
		return fmt.Errorf("repository %s %w; \"troupe snapshot backups %[1]s\" lists its snapshots", repository, err)
	}
	asOf := b.Moment.AsTime().Local().Format(time.DateTime)
	fmt.Fprintf(v.ErrOut, "Replacing all objects with those of backup %s: all changes since %s are lost.\n", b.Id, asOf)
	var snapshot bytes.Buffer
	stop := v.followState(ctx, "fetching", "state", "")
	keys, err := v.client.FetchState(ctx, from, b.Id, &snapshot)
	stop()
	if err != nil {
		return err
	}
	withImages := b.Images != "" && !skipImages
	if withImages { // first, or the restored pods would pull these names from a registry
		if err := v.restoreImages(ctx, secret, b.Images); err != nil {
			return fmt.Errorf("no objects were restored, because the cluster images cannot be: %w; fix that, or push the images and add --skip-images", err)
		}
	}
	bar := output.StartProgress(v.ErrOut, "restoring the cluster state")
	bar.SetTotal(int64(snapshot.Len()))
	done, err := v.client.RestoreSealedSnapshot(ctx, io.TeeReader(&snapshot, bar), keys)
	bar.End()
	if err != nil {
		if withImages {
			fmt.Fprintln(v.ErrOut, "Warning: the restored images remain in this cluster.")
		}
		return err
	}
	fmt.Fprintf(v.Out, "%d objects restored from backup %s, as of %s\n", done.GetObjects(), b.Id, asOf)
	for _, warning := range done.GetWarnings() {
		output.ServerWarning(v.ErrOut, warning)
	}
	if err := v.confirmRepository(ctx, secret); err != nil {
		return fmt.Errorf("the objects are restored, but repository %s may have the snapshot's settings: run \"troupe volume repository %[1]s %s\": %w", repository, persistent.LocationOf(secret), err)
	}
	return nil
}

func (v *volumes) restoreImages(ctx context.Context, repository *corev1.Secret, backup string) error {
	from, node, err := persistent.RepositoryOf(repository, persistent.ImagesPath)
	if err != nil {
		return err
	}
	stop := v.followState(ctx, restoring, "images", "")
	names, err := v.client.RestoreImages(ctx, &messages.RestoreImages{From: from, Node: node, Backup: backup})
	stop()
	for _, name := range names {
		fmt.Fprintf(v.Out, "image %s restored\n", name)
	}
	return err
}

// chooseStateBackup picks the backup with an ID prefix, or else the newest of the only other cluster.
// This cluster's own are never the default: those of a fresh node are newer than the lost cluster's.
func chooseStateBackup(all []*messages.Backup, id, thisCluster string) (*messages.Backup, error) {
	if len(all) == 0 {
		return nil, errors.New("holds no state snapshot: check its location")
	}
	all = slices.DeleteFunc(slices.Clone(all), func(b *messages.Backup) bool {
		excludedByDefault := id == "" && b.ClusterUid == thisCluster
		return !strings.HasPrefix(b.Id, id) || excludedByDefault
	})
	switch {
	case id != "" && len(all) != 1:
		return nil, fmt.Errorf("has %d snapshots whose ID starts with %s", len(all), id)
	case len(all) == 0:
		return nil, errors.New("holds only this cluster's own snapshots: to roll back, choose one with --backup")
	case slices.ContainsFunc(all, func(b *messages.Backup) bool { return b.ClusterUid != all[0].ClusterUid }):
		return nil, errors.New("holds snapshots of several clusters: choose one with --backup")
	}
	return all[len(all)-1], nil
}

// confirmRepository prints the name and location that a repository has after a restore. A server of an earlier
// release replaces the repository's settings with the snapshot's, so they are then written again.
func (v *volumes) confirmRepository(ctx context.Context, before *corev1.Secret) error {
	all, err := v.allRepositories(ctx)
	if err != nil {
		return err
	}
	status := persistent.RepositoryStatusOf(before)
	kept := slices.IndexFunc(all, func(s *corev1.Secret) bool {
		sameSettings := maps.EqualFunc(s.Data, before.Data, bytes.Equal) && persistent.RepositoryStatusOf(s).ReadOnly == status.ReadOnly
		return s.UID == before.UID && sameSettings
	})
	var after *corev1.Secret
	if kept >= 0 {
		after = all[kept]
	} else {
		after = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: persistent.RestoredName(before, all)}, Type: before.Type, Data: before.Data}
		status.Attached = time.Now()
		if err := v.saveRepository(ctx, after, status); err != nil {
			return err
		}
	}
	fmt.Fprintf(v.Out, "repository %s is at %s\n", persistent.RepositoryName(after), persistent.LocationOf(after))
	return nil
}
