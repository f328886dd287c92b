package backup

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/blob/s3"
	"github.com/kopia/kopia/repo/blob/webdav"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/format"

	"github.com/troupe-sh/troupe/internal/backupkey"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// snapshotOwner is the user and host name that Kopia records in snapshots.
const snapshotOwner = "troupe"

// openRepository opens the Kopia repository of o. It initializes a missing repository if o adds to it.
func openRepository(ctx context.Context, o order.Order) (repo.Repository, error) {
	direct, err := storageOf(ctx, o)
	if err != nil {
		return nil, err
	}
	if !mayWrite(o) {
		direct = forReading(direct, o.Format)
	}
	storage := newBufferedStorage(direct)
	err = storage.GetBlob(ctx, format.KopiaRepositoryBlobID, 0, -1, &buffer{})
	if errors.Is(err, blob.ErrBlobNotFound) {
		err = initialize(ctx, storage, o)
	}
	if err != nil {
		return nil, err
	}
	config, err := writeConfig(ctx, storage, o)
	if err != nil {
		return nil, err
	}
	options := &repo.Options{DisableRepositoryLog: true}
	r, err := repo.Open(ctx, config, o.Key, options)
	if errors.Is(err, repo.ErrInvalidPassword) { // o.Key can be the key of the location
		return repo.Open(ctx, config, backupkey.Derive(o.Key, o.Repository), options)
	}
	return r, err
}

func mayWrite(o order.Order) bool { return mayInitialize(o) || o.Verb == order.Maintain }

func mayInitialize(o order.Order) bool {
	return o.Verb == order.BackUp || o.Verb == order.Verify && !o.ReadOnly
}

func initialize(ctx context.Context, storage blob.Storage, o order.Order) error {
	if o.Bucket != nil {
		// A missing bucket or vanished backups must not pass for a new repository.
		if _, err := findInBucket(ctx, o, 1); err != nil {
			return err
		}
	}
	if !mayInitialize(o) {
		return repo.ErrRepositoryNotInitialized
	}
	return repo.Initialize(ctx, storage, newRepositoryOptions(), o.Key)
}

func newRepositoryOptions() *repo.NewRepositoryOptions {
	// Smaller chunks than Kopia's default, because databases change scattered pages.
	return &repo.NewRepositoryOptions{BlockFormat: format.ContentFormat{Hash: "BLAKE3-256-128"}, ObjectFormat: format.ObjectFormat{Splitter: "DYNAMIC-1M-BUZHASH"}}
}

// writeConfig writes the file by which Kopia opens a repository. [repo.Connect] would also derive the key and download
// the whole index, only to test it.
func writeConfig(ctx context.Context, storage blob.Storage, o order.Order) (path string, err error) {
	client := repo.ClientOptions{Hostname: snapshotOwner, Username: snapshotOwner, ReadOnly: !mayWrite(o)}
	if o.Verb == order.Maintain {
		client.Hostname = clusterHostPrefix + o.Cluster
	}
	text, err := json.Marshal(repo.LocalConfig{
		Storage: new(storage.ConnectionInfo()), ClientOptions: client.ApplyDefaults(ctx, ""),
		Caching: &content.CachingOptions{}, // none, so that reading back verifies the storage
	})
	if err != nil {
		return "", err
	}
	path = filepath.Join(o.Private, "kopia.config")
	return path, os.WriteFile(path, text, 0o600)
}

func storageOf(ctx context.Context, o order.Order) (blob.Storage, error) {
	const isCreate = true // Kopia's flag for a storage that may be new
	if b := o.Bucket; b != nil {
		return newBucket(ctx, &s3.Options{
			Endpoint: b.Endpoint, DoNotUseTLS: b.Plain, BucketName: b.Name, Prefix: b.Prefix, Region: b.Region,
			AccessKeyID: b.AccessKey, SecretAccessKey: b.SecretKey, SessionToken: b.SessionToken,
			RootCA: []byte(b.CaCertificates),
		}, isCreate)
	}
	return webdav.New(ctx, &webdav.Options{URL: o.URL}, isCreate)
}
