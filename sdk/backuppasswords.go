package sdk

import (
	"context"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// BackupPassword returns the password with which Kopia's CLI opens the backups of a PersistentVolumeClaim. That is the
// repository's key, if only earlier releases have written them. The user must be a cluster administrator.
func (c *Client) BackupPassword(ctx context.Context, namespace, claim, repository string) (string, error) {
	if err := checkName("PVC", namespace, claim); err != nil {
		return "", err
	}
	secret, err := c.BackupRepository(ctx, repository)
	if err != nil {
		return "", err
	}
	location, _, err := persistent.RepositoryOf(secret, namespace+"/"+claim)
	if err != nil {
		return "", classifiedf(ErrInvalid, "%w", err)
	}
	derived := location.Key
	location.Key = persistent.KeyOf(secret)
	converted, err := c.On("").disks.ConvertRepository(ctx, &messages.ConvertRepository{Repository: location, ReadOnly: true})
	switch {
	case err != nil:
		return "", c.translateError(ctx, err)
	case len(converted.Format) > 0:
		return location.Key, nil
	}
	return derived, nil
}
