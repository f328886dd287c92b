package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/format"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

const (
	// keyTries is how many repositories a key is tried on. Earlier releases allowed several
	// keys at one location, and each try takes a key derivation.
	keyTries = 8
	// listLimit bounds the search through a bucket that holds unrelated data.
	listLimit = 1000
)

// verify checks that a backup location is usable with the key of o. A location is a directory or bucket prefix
// with one Kopia repository per PVC. Unless o is read-only, verify also initializes the repository o.Repository below
// it, which is for the cluster state. It reports that repository's backups.
func verify(ctx context.Context, o order.Order) (report order.Report, err error) {
	// For a directory, the order already lists the repositories. A bucket has to be searched.
	found := o.Found
	if o.Bucket != nil {
		if found, err = findInBucket(ctx, o, keyTries); err != nil {
			return report, err
		}
	}
	report.Created = len(found) == 0
	if report.Created && o.ReadOnly {
		return report, order.ErrEmpty
	}
	if err := checkKey(ctx, o, found); err != nil {
		return report, err
	}
	stateOrder := orderForRepository(o, o.Repository)
	if !o.ReadOnly && o.Bucket != nil { // the agent has probed a directory itself
		if err := probe(ctx, stateOrder); err != nil {
			return report, fmt.Errorf("%w: %w", order.ErrNotWritable, err)
		}
	}
	r, err := openRepository(ctx, stateOrder)
	if errors.Is(err, repo.ErrRepositoryNotInitialized) || errors.Is(err, repo.ErrInvalidPassword) {
		return report, nil // the key opens the backups of a PVC, which is enough to restore those
	}
	if err != nil {
		return report, fmt.Errorf("open the repository: %w", err)
	}
	defer func() { _ = r.Close(ctx) }() // nothing is buffered
	all, err := snapshots(ctx, r)
	for _, m := range all {
		report.Backups = append(report.Backups, backupOf(m))
	}
	return report, err
}

// orderForRepository returns o for the repository at a path below the location.
func orderForRepository(o order.Order, path string) order.Order {
	o.Repository = path
	if o.Bucket == nil {
		o.URL += "/" + path
		return o
	}
	o.Bucket = proto.CloneOf(o.Bucket)
	o.Bucket.Prefix = strings.TrimPrefix(o.Root+path+"/", "/")
	return o
}

// checkKey succeeds if the key of o opens one of the repositories, or if there are none.
func checkKey(ctx context.Context, o order.Order, repositories []string) (failed error) {
	// With this verb, openRepository connects read-only and initializes nothing.
	o.Verb = order.List
	for _, path := range repositories[:min(len(repositories), keyTries)] {
		switch r, err := openRepository(ctx, orderForRepository(o, path)); {
		case err == nil:
			return r.Close(ctx)
		case errors.Is(err, repo.ErrInvalidPassword):
			failed = order.ErrWrongKey
		case failed == nil:
			failed = fmt.Errorf("open the backups of %s: %w", path, err)
		}
	}
	return failed
}

// findInBucket returns the paths, NAMESPACE/NAME, of up to limit repositories at the location
// of o. It fails if the bucket does not exist, which Kopia reports like a missing object, and
// if an initialized location is empty.
func findInBucket(ctx context.Context, o order.Order, limit int) (found []string, err error) {
	o.Bucket = proto.CloneOf(o.Bucket)
	o.Bucket.Prefix = o.Root
	root, err := storageOf(ctx, o)
	if err != nil {
		return nil, err
	}
	namespaces, err := subdirectories(ctx, root, "")
	if err != nil {
		return nil, fmt.Errorf("list bucket %s: %w", o.Bucket.Name, err)
	}
	for _, namespace := range namespaces {
		names, err := subdirectories(ctx, root, namespace)
		if err != nil {
			return nil, fmt.Errorf("list bucket %s: %w", o.Bucket.Name, err)
		}
		for _, name := range names {
			switch _, err := root.GetMetadata(ctx, name+format.KopiaRepositoryBlobID); {
			case errors.Is(err, blob.ErrBlobNotFound):
				continue
			case err != nil:
				return nil, err
			}
			found = append(found, strings.TrimSuffix(string(name), "/"))
			if len(found) == limit {
				return found, nil
			}
		}
	}
	if len(found) == 0 && o.Initialized {
		return nil, fmt.Errorf("bucket %s %w", o.Bucket.Name, order.ErrVanished)
	}
	return found, nil
}

// subdirectories relies on Kopia's S3 storage listing with the delimiter "/".
func subdirectories(ctx context.Context, s blob.Storage, prefix blob.ID) (all []blob.ID, err error) {
	enough := errors.New("enough") // only stops the listing
	seen := 0
	err = s.ListBlobs(ctx, prefix, func(m blob.Metadata) error {
		if m.BlobID != prefix && strings.HasSuffix(string(m.BlobID), "/") {
			all = append(all, m.BlobID)
		}
		seen++
		if seen == listLimit {
			return enough
		}
		return nil
	})
	if errors.Is(err, enough) {
		err = nil
	}
	slices.Sort(all)
	return all, err
}

// probe writes an object, reads it back and deletes it.
func probe(ctx context.Context, o order.Order) error {
	s, err := storageOf(ctx, o)
	if err != nil {
		return err
	}
	id := blob.ID("_probe-" + rand.Text())
	written := payload(rand.Text())
	read := &buffer{}
	if err := s.PutBlob(ctx, id, written, blob.PutOptions{}); err != nil {
		return err
	}
	if err = s.GetBlob(ctx, id, 0, -1, read); err == nil && !bytes.Equal(read.Bytes(), written) { // length -1 reads the whole object
		err = errors.New("an object reads back with different content")
	}
	_ = s.DeleteBlob(ctx, id) // a bucket that forbids deletion still takes backups
	return err
}

// payload implements [blob.Bytes].
type payload []byte

func (p payload) Length() int                        { return len(p) }
func (p payload) WriteTo(w io.Writer) (int64, error) { return bytes.NewReader(p).WriteTo(w) }
func (p payload) Reader() io.ReadSeekCloser          { return payloadReader{bytes.NewReader(p)} }

type payloadReader struct{ *bytes.Reader }

func (payloadReader) Close() error { return nil }

// buffer implements [blob.OutputBuffer].
type buffer struct{ bytes.Buffer }

func (b *buffer) Length() int { return b.Len() }
