package backup

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/blob/s3"
)

// bucketType names a bucket in the temporary configuration file by which Kopia reopens a storage.
const bucketType = "troupe-s3"

func init() { blob.AddSupportedStorage(bucketType, s3.Options{}, newBucket) }

// bucket is Kopia's S3 storage with the AWS SDK's default credential chain. Kopia's own
// chain ignores profiles, and Kopia never renews credentials that it is given, so bucket
// replaces the storage whenever the credentials change.
type bucket struct {
	blob.Storage // the first one, for the methods that send no request
	options      s3.Options
	provider     aws.CredentialsProvider

	mu                 sync.Mutex
	current            blob.Storage
	currentCredentials aws.Credentials // of current
}

// renewBefore leaves a request time to finish before its credentials expire.
const renewBefore = 2 * time.Minute

func newBucket(ctx context.Context, o *s3.Options, _ bool) (blob.Storage, error) {
	b := &bucket{options: *o, provider: credentials.NewStaticCredentialsProvider(o.AccessKeyID, o.SecretAccessKey, o.SessionToken)}
	if o.AccessKeyID == "" {
		c, err := config.LoadDefaultConfig(ctx, config.WithRegion(o.Region), config.WithDefaultRegion("us-east-1"), // STS needs a region
			config.WithCredentialsCacheOptions(func(c *aws.CredentialsCacheOptions) { c.ExpiryWindow = renewBefore }))
		if err != nil {
			return nil, fmt.Errorf("read this node's AWS configuration: %w", err)
		}
		b.provider = c.Credentials
	}
	var err error
	if b.Storage, err = b.storage(ctx); err != nil {
		return nil, err
	}
	return b, nil
}

// storage returns a storage whose credentials are valid now.
func (b *bucket) storage(ctx context.Context) (blob.Storage, error) {
	c, err := b.provider.Retrieve(ctx)
	if err != nil {
		return nil, fmt.Errorf("the repository stores no S3 keys, and this node has no AWS credentials: give the node a profile or a role, "+
			"or add the repository with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY set: %w", err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.current == nil || c.AccessKeyID != b.currentCredentials.AccessKeyID || c.SessionToken != b.currentCredentials.SessionToken {
		o := b.options
		o.AccessKeyID = c.AccessKeyID
		o.SecretAccessKey = c.SecretAccessKey
		o.SessionToken = c.SessionToken
		const isCreate = true // Kopia's flag for a storage that may be new
		next, err := s3.New(ctx, &o, isCreate)
		if _, untrusted := errors.AsType[x509.UnknownAuthorityError](err); untrusted {
			return nil, fmt.Errorf(`%w: if %s uses a private CA, pass its certificate to "troupe volume repository" with --ca-file`, err, o.Endpoint)
		}
		if err != nil {
			return nil, err
		}
		b.current, b.currentCredentials = next, c
	}
	return b.current, nil
}

// ConnectionInfo implements [blob.Storage].
func (b *bucket) ConnectionInfo() blob.ConnectionInfo {
	return blob.ConnectionInfo{Type: bucketType, Config: &b.options}
}

// GetBlob implements [blob.Storage].
func (b *bucket) GetBlob(ctx context.Context, id blob.ID, offset, length int64, out blob.OutputBuffer) error {
	s, err := b.storage(ctx)
	if err != nil {
		return err
	}
	return s.GetBlob(ctx, id, offset, length, out)
}

// GetMetadata implements [blob.Storage].
func (b *bucket) GetMetadata(ctx context.Context, id blob.ID) (blob.Metadata, error) {
	s, err := b.storage(ctx)
	if err != nil {
		return blob.Metadata{}, err
	}
	return s.GetMetadata(ctx, id)
}

// ListBlobs implements [blob.Storage].
func (b *bucket) ListBlobs(ctx context.Context, prefix blob.ID, visit func(blob.Metadata) error) error {
	s, err := b.storage(ctx)
	if err != nil {
		return err
	}
	return s.ListBlobs(ctx, prefix, visit)
}

// PutBlob implements [blob.Storage].
func (b *bucket) PutBlob(ctx context.Context, id blob.ID, data blob.Bytes, o blob.PutOptions) error {
	s, err := b.storage(ctx)
	if err != nil {
		return err
	}
	// Kopia would read the time also after a refused upload, and report only that the object does not exist.
	modTime := o.GetModTime
	o.GetModTime = nil
	if err := s.PutBlob(ctx, id, data, o); err != nil {
		return asFullBucket(b.options.BucketName, err)
	}
	if modTime == nil {
		return nil
	}
	stored, err := s.GetMetadata(ctx, id)
	*modTime = stored.Timestamp
	return err
}

// markerTimeout ends Kopia's retries of a refused deletion early.
const markerTimeout = 2 * time.Second

// DeleteBlob implements [blob.Storage].
func (b *bucket) DeleteBlob(ctx context.Context, id blob.ID) error {
	s, err := b.storage(ctx)
	if err != nil {
		return err
	}
	if !isSessionMarker(id) {
		return s.DeleteBlob(ctx, id)
	}
	// Kopia deletes a marker after each commit, and would fail the backup in a bucket that forbids deletion. A marker
	// that stays does no harm, and the maintenance reports such a bucket.
	ctx, cancel := context.WithTimeout(ctx, markerTimeout)
	defer cancel()
	_ = s.DeleteBlob(ctx, id)
	return nil
}

// ExtendBlobRetention implements [blob.Storage].
func (b *bucket) ExtendBlobRetention(ctx context.Context, id blob.ID, o blob.ExtendOptions) error {
	s, err := b.storage(ctx)
	if err != nil {
		return err
	}
	return s.ExtendBlobRetention(ctx, id, o)
}
