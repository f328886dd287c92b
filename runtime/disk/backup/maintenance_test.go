//go:build integration

package backup

import (
	"context"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/maintenance"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// agingBucket is a fixture in a bucket whose clock, like that of the maintenance, can be advanced.
type agingBucket struct {
	*fixture
	days atomic.Int64
}

func (b *agingBucket) Now() time.Time { return time.Now().UTC().AddDate(0, 0, int(b.days.Load())) }

func (b *agingBucket) Since(t time.Time) time.Duration { return b.Now().Sub(t) }

func newAgingBucket(t *testing.T, keep int) *agingBucket {
	b := &agingBucket{}
	buckets := s3mem.New(s3mem.WithTimeSource(b))
	must.Succeed(t, buckets.CreateBucket("backups"))
	server := httptest.NewServer(gofakes3.New(buckets, gofakes3.WithTimeSource(b), gofakes3.WithTimeSkewLimit(0)).Server())
	t.Cleanup(server.Close)
	b.fixture = newFixture(t, order.Order{Path: t.TempDir(), Keep: keep, Bucket: &messages.Bucket{
		Endpoint: server.Listener.Addr().String(), Plain: true, Name: "backups", Prefix: "default/data/", Region: "here", AccessKey: "a", SecretKey: "b",
	}})
	return b
}

// maintainAfter advances the clock, and gives a cluster its turn.
func (b *agingBucket) maintainAfter(days int64, cluster string) *messages.RepositoryMaintained {
	t, ctx := b.t, b.t.Context()
	b.days.Add(days)
	o := order.Order{Verb: order.Maintain, Cluster: cluster, Bucket: b.Bucket, Private: t.TempDir()}
	config := must.Get(writeConfig(ctx, newBufferedStorage(must.Get(storageOf(ctx, o))(t)), o))(t)
	r := must.Get(repo.Open(ctx, config, b.Key, &repo.Options{DisableRepositoryLog: true, TimeNowFunc: b.Now}))(t)
	result := must.Get(maintain(ctx, r.(repo.DirectRepository)))(t)
	must.Succeed(t, r.Close(ctx), b.repo.Refresh(ctx))
	return result
}

// collectGarbage runs the maintenance until expired backups are deleted, and returns the repository's size.
func (b *agingBucket) collectGarbage() (bytes int64) {
	for range 5 {
		result := b.maintainAfter(1, "one")
		if result.Error != "" || result.Skipped != "" {
			b.t.Fatalf("the maintenance did not run: %v", result)
		}
		bytes = result.Bytes
	}
	return bytes
}

// Both files are in one pack, so the small one must be copied out of it.
func TestMaintenanceFreesAPartlyUsedPack(t *testing.T) {
	b := newAgingBucket(t, 1)
	noise := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise)
	large := filepath.Join(b.Path, "large")
	must.Succeed(t, os.WriteFile(large, noise, 0o600), os.WriteFile(filepath.Join(b.Path, "small"), []byte("stays"), 0o600))
	must.Get(b.backUp())(t)
	must.Succeed(t, os.Remove(large))
	must.Get(b.backUp())(t)
	if bytes := b.collectGarbage(); bytes > 100_000 {
		t.Errorf("the repository still has %d bytes", bytes)
	}
	if got, want := b.restored()[0], treetest.Describe(t, b.Path); got != want {
		t.Errorf("the restored files are\n%s\nwant\n%s", got, want)
	}
	if result := b.maintainAfter(-3, "one"); !strings.Contains(result.Error, "correct this node's clock") {
		t.Errorf("with a clock before the deletions: got %v, want an error", result)
	}
}

func TestMaintenanceRespectsItsOwner(t *testing.T) {
	b := newAgingBucket(t, 1)
	expect := func(after int64, cluster, skipped string) {
		t.Helper()
		got := b.maintainAfter(after, cluster)
		if got.Error != "" || (got.Skipped == "") != (skipped == "") || !strings.Contains(got.Skipped, skipped) {
			t.Fatalf("day %d, cluster %s: got %v, want it skipped for %q", b.days.Load(), cluster, got, skipped)
		}
	}
	expect(0, "one", "")
	expect(20, "two", "another cluster")
	expect(2, "two", "")
	expect(1, "one", "another cluster")

	b = newAgingBucket(t, 1)
	must.Succeed(t, repo.WriteSession(t.Context(), b.repo, repo.WriteSessionOptions{}, func(ctx context.Context, w repo.RepositoryWriter) error {
		return maintenance.SetParams(ctx, w, &maintenance.Params{Owner: "admin@nas"})
	}))
	expect(100, "one", "admin@nas")
}
