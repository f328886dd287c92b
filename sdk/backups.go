package sdk

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// BackupOptions are the options of [Client.BackUpVolume].
type BackupOptions struct {
	// Repository defaults to the PVC's own repository, or else to the cluster's default: the one named
	// "default", or else the oldest writable one that is not reserved for snapshots.
	Repository string
	// Keep is the number of the PVC's backups to keep in the repository. Zero keeps all.
	Keep int32
	// ClusterBackup marks the backup as part of a backup of the whole cluster, which [Client.BackUpState]
	// completes. Keep then counts and deletes only such backups.
	ClusterBackup bool
}

// BackUpVolume takes a crash-consistent backup of a PersistentVolumeClaim while its pod runs, and
// verifies it. The user must be able to get the PVC, and to get and update its PersistentVolume.
func (c *Client) BackUpVolume(ctx context.Context, namespace, claim string, o BackupOptions) (*VolumeResult, error) {
	if o.Keep < 0 {
		return nil, badRequestf("cannot keep %d backups of PVC %s: specify a positive number, or 0 to keep all", o.Keep, claim)
	}
	if err := persistent.CheckRepositoryName(cmp.Or(o.Repository, persistent.DefaultRepository)); err != nil {
		return nil, badRequestf("%w", err)
	}
	volume, err := c.volumeOf(ctx, namespace, claim)
	if err != nil {
		return nil, err
	}
	request := persistent.Request{Verb: persistent.BackUp, Repository: o.Repository, ClusterBackup: o.ClusterBackup}
	if o.ClusterBackup {
		request.ClusterKeep = o.Keep
	} else {
		request.Keep = o.Keep
	}
	return c.runVolumeRequest(ctx, volume.PersistentVolume, request)
}

// BackUpState has the leader back up the cluster state and the cluster images in use. The backup stops if ctx
// ends or the leader changes. The user must be a cluster administrator.
//
// The error wraps [errors.ErrUnsupported] if the leader runs a release without this call.
func (c *Client) BackUpState(ctx context.Context, m *volumedata.StateBackupRequest) (*volumedata.StateBackupResult, error) {
	members, err := c.Members(ctx)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) { // a single node has no member list
		return nil, err
	}
	result, err := volumedata.NewStateBackupsClient(nodeRoutedConn{c.conn, members.GetLeader()}).TakeStateBackup(ctx, m)
	err = c.translateError(ctx, err)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil, classifiedf(errors.ErrUnsupported, `the leader's version of Troupe cannot back up the cluster state on demand: upgrade the servers, or use "troupe snapshot save" and "troupe volume backup"`)
	}
	return result, err
}

// BackupList is the backups of one PersistentVolumeClaim in one repository.
type BackupList struct {
	Repository string
	Items      []*messages.Backup // oldest first
}

// VolumeBackups lists the backups of an existing or deleted PersistentVolumeClaim. An empty
// repository has the same default as in [BackupOptions]. If the PVC names no repository and has no backups in the
// default one, they are listed from another repository that has some. The user must be a cluster administrator.
func (c *Client) VolumeBackups(ctx context.Context, namespace, claim, repository string) (BackupList, error) {
	if err := checkName("PVC", namespace, claim); err != nil {
		return BackupList{}, err
	}
	path := namespace + "/" + claim
	if repository == "" {
		volume, err := c.volumeOf(ctx, namespace, claim)
		noVolume := errors.Is(err, ErrNotFound) || errors.Is(err, ErrVolumeNotManaged)
		if err != nil && !noVolume {
			return BackupList{}, err
		}
		if repository = volume.status.NamedRepository(); repository == "" {
			return c.findBackups(ctx, volume.status.Repository(), path)
		}
	}
	items, err := c.backupsAt(ctx, repository, path)
	return BackupList{Repository: repository, Items: items}, err
}

// findBackups lists the backups at path in the preferred repository. If that is missing or has none, it selects the
// repository with the newest backup, because the default repository may have changed since.
func (c *Client) findBackups(ctx context.Context, preferred, path string) (BackupList, error) {
	items, preferredErr := c.backupsAt(ctx, preferred, path)
	found := BackupList{Repository: preferred, Items: items}
	if len(items) > 0 || preferredErr != nil && !errors.Is(preferredErr, ErrNotFound) {
		return found, preferredErr
	}
	var newest time.Time
	for secret, err := range For[*corev1.Secret](c).Namespace(metav1.NamespaceSystem).All(ctx, metav1.ListOptions{}) {
		if err != nil { // the user may be allowed to read only the preferred repository
			break
		}
		name, isRepository := strings.CutPrefix(secret.Name, persistent.RepositoryPrefix)
		if !isRepository || name == preferred {
			continue
		}
		items, err := c.backupsAt(ctx, name, path)
		if preferredErr != nil { // report on a repository that exists
			found.Repository, preferredErr = name, err
		}
		if n := len(items); n > 0 && items[n-1].Moment.AsTime().After(newest) {
			found, newest = BackupList{Repository: name, Items: items}, items[n-1].Moment.AsTime()
		}
	}
	return found, preferredErr
}

// StateBackups lists the backups of the cluster state in a repository, oldest first.
func (c *Client) StateBackups(ctx context.Context, repository string) ([]*messages.Backup, error) {
	return c.backupsAt(ctx, repository, persistent.StatePath)
}

func (c *Client) backupsAt(ctx context.Context, repository, path string) ([]*messages.Backup, error) {
	secret, err := c.BackupRepository(ctx, repository)
	if err != nil {
		return nil, err
	}
	location, _, err := persistent.RepositoryOf(secret, path)
	if err != nil {
		return nil, classifiedf(ErrInvalid, "%w", err)
	}
	// The connected server does the work, also for a directory on another node. With the key, it opens the backups
	// whether or not they have their own password yet.
	location.Key = persistent.KeyOf(secret)
	return c.On("").Backups(ctx, location)
}

// BackupRepository returns the Secret that holds the location and the key of a backup repository.
func (c *Client) BackupRepository(ctx context.Context, name string) (*corev1.Secret, error) {
	if err := persistent.CheckRepositoryName(name); err != nil {
		return nil, badRequestf("%w", err)
	}
	secret, err := For[*corev1.Secret](c).Namespace(metav1.NamespaceSystem).Get(ctx, persistent.RepositoryPrefix+name, metav1.GetOptions{})
	if errors.Is(err, ErrNotFound) {
		return nil, classifiedf(ErrNotFound, "%w", persistent.NoRepository(name))
	}
	return secret, err
}

// RestoreOptions are the options of [Client.RestoreVolume].
type RestoreOptions struct {
	// Backup is the ID of the backup, or a unique prefix of it. The default is the latest backup.
	Backup string
	// Of restores a backup of another PVC, given as NAME or NAMESPACE/NAME.
	Of string
	// Repository has the same default as in [Client.VolumeBackups]. If Of has a namespace, "default" is tried first.
	Repository string
	// Node receives the data. The default is the volume's node, or else the connected server.
	Node string
	// StorageClass applies if the PVC has to be created. The default is "local".
	StorageClass string
	// OnlyMissing restores only those of a Compose project's files that do not exist. It has no effect on a PVC.
	OnlyMissing bool
}

// RestoreVolume replaces the data of a PersistentVolumeClaim with a backup, and creates the PVC if
// it does not exist. The PVC's pods run until the backup is copied, and are then deleted so that
// their controllers re-create them. The previous data is kept like that of a deleted PVC.
//
// The error is [ErrNotFound] if no backup matches. The user must be a cluster administrator.
func (c *Client) RestoreVolume(ctx context.Context, namespace, claim string, o RestoreOptions) (*VolumeResult, error) {
	sourceNamespace, sourceName, qualified := strings.Cut(o.Of, "/")
	if !qualified {
		sourceNamespace, sourceName = namespace, cmp.Or(o.Of, claim)
	}
	source := sourceNamespace + "/" + sourceName
	if err := checkName("PVC", sourceNamespace, sourceName); err != nil {
		return nil, err
	}
	var backups BackupList
	var err error
	if qualified && o.Repository == "" {
		backups, err = c.findBackups(ctx, persistent.DefaultRepository, source)
	} else {
		backups, err = c.VolumeBackups(ctx, sourceNamespace, sourceName, o.Repository)
	}
	if err != nil {
		return nil, err
	}
	matches := slices.DeleteFunc(backups.Items, func(b *messages.Backup) bool { return !strings.HasPrefix(b.Id, o.Backup) })
	switch {
	case len(matches) == 0:
		return nil, classifiedf(ErrNotFound, "repository %s has no %s of PVC %s: \"troupe volume backups\" lists the backups", backups.Repository, strings.TrimSpace("backup "+o.Backup), source)
	case len(matches) > 1 && o.Backup != "":
		return nil, badRequestf("%d backup IDs of PVC %s start with %s: specify a longer prefix", len(matches), source, o.Backup)
	}
	backup := matches[len(matches)-1] // the newest
	request := persistent.Request{Verb: persistent.Restore, Node: o.Node, Repository: backups.Repository, Of: source, Backup: backup.Id}
	if persistent.IsHostPathName(claim) {
		request.OnlyMissing = o.OnlyMissing
		return c.restoreHostPath(ctx, namespace, claim, request)
	}
	original, thin, err := c.thinVolumeOf(ctx, source) // an older backup records only the size
	if err != nil {
		return nil, err
	}
	template := newClaim(namespace, claim, o.StorageClass, backup.Size)
	template.Annotations = defaultSizeIn(original.Annotations)
	if backup.Unlimited { // its files can exceed its size
		template.Annotations = map[string]string{persistent.DefaultSizeAnnotation: persistent.DefaultSize}
	}
	volume, err := c.ensureVolume(ctx, template, o.Node, thin || backup.Thin)
	if err != nil {
		return nil, err
	}
	result, err := c.runVolumeRequest(ctx, volume, request)
	if err != nil {
		return nil, err
	}
	result.Backup = backup.Id
	result.AsOf = backup.Moment.AsTime()
	result.Bytes = backup.Bytes
	return result, nil
}
