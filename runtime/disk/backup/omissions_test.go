//go:build integration

package backup

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kopia/kopia/repo"
	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/disk/tree/treetest"
)

// memoryStore is a storage with a clock of its own, whose listings can omit blobs.
type memoryStore struct {
	blob.DefaultProviderImplementation

	mu      sync.Mutex
	blobs   map[blob.ID]storedBlob
	elapsed time.Duration
	omits   func(blob.ID) bool
}

type storedBlob struct {
	blob.Metadata
	data []byte
}

func (s *memoryStore) now() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Add(s.elapsed)
}

func (s *memoryStore) get(id blob.ID) (storedBlob, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, found := s.blobs[id]; found {
		return b, nil
	}
	return storedBlob{}, blob.ErrBlobNotFound
}

func (s *memoryStore) GetMetadata(_ context.Context, id blob.ID) (blob.Metadata, error) {
	b, err := s.get(id)
	return b.Metadata, err
}

func (s *memoryStore) GetBlob(_ context.Context, id blob.ID, offset, length int64, out blob.OutputBuffer) error {
	b, err := s.get(id)
	if err != nil {
		return err
	}
	if length < 0 {
		length = b.Length
	}
	if offset+length > b.Length {
		return blob.ErrInvalidRange
	}
	out.Reset()
	_, err = out.Write(b.data[offset : offset+length])
	return err
}

func (s *memoryStore) PutBlob(_ context.Context, id blob.ID, data blob.Bytes, o blob.PutOptions) error {
	var content buffer
	length, err := data.WriteTo(&content)
	m := blob.Metadata{BlobID: id, Length: length, Timestamp: s.now()}
	if o.GetModTime != nil {
		*o.GetModTime = m.Timestamp
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blobs[id] = storedBlob{m, content.Bytes()}
	return err
}

func (s *memoryStore) DeleteBlob(_ context.Context, id blob.ID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.blobs, id)
	return nil
}

func (s *memoryStore) ListBlobs(_ context.Context, prefix blob.ID, visit func(blob.Metadata) error) error {
	s.mu.Lock()
	all := slices.Collect(maps.Values(s.blobs))
	s.mu.Unlock()
	for _, b := range all {
		if !hasPrefix(b.BlobID, prefix) || s.omits(b.BlobID) {
			continue
		}
		if err := visit(b.Metadata); err != nil {
			return err
		}
	}
	return nil
}

func (*memoryStore) ConnectionInfo() blob.ConnectionInfo {
	return blob.ConnectionInfo{Type: replaceableType, Config: &struct{}{}}
}

func (*memoryStore) DisplayName() string { return "memory" }

// names returns the blobs with a prefix.
func (s *memoryStore) names(prefix blob.ID) []blob.ID {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.blobs)), func(id blob.ID) bool { return !hasPrefix(id, prefix) })
}

// replaceable lets each operation begin with a new storage, without the slow key derivation of opening the repository.
type replaceable struct{ blob.Storage }

type replaceableKey struct{}

const replaceableType = "replaceable"

func init() {
	blob.AddSupportedStorage(replaceableType, struct{}{}, func(ctx context.Context, _ *struct{}, _ bool) (blob.Storage, error) {
		return ctx.Value(replaceableKey{}).(*replaceable), nil
	})
}

func omitNothing(blob.ID) bool { return false }

// unreliableRepository is a fixture in a [memoryStore] that keeps three backups.
type unreliableRepository struct {
	*fixture
	store   *memoryStore
	storage *replaceable
	random  *rand.Rand
	written []string // the volume at each backup
}

func newUnreliableRepository(t *testing.T, seed uint64) *unreliableRepository {
	store := &memoryStore{blobs: map[blob.ID]storedBlob{}, omits: omitNothing}
	u := &unreliableRepository{store: store, storage: &replaceable{store}, random: rand.New(rand.NewPCG(seed, 0))}
	ctx := context.WithValue(t.Context(), replaceableKey{}, u.storage)
	o := order.Order{
		Verb: order.BackUp, Key: "key", Private: t.TempDir(), Path: treetest.MemoryDir(t), Scratch: tree.Scratch{Dir: treetest.MemoryDir(t)},
		Disk: "disk", Volume: "one", Keep: 3,
	}
	must.Succeed(t, initialize(ctx, store, o))
	config := must.Get(writeConfig(ctx, store, order.Order{Verb: order.Maintain, Cluster: "one", Private: o.Private}))(t)
	r := must.Get(repo.Open(ctx, config, o.Key, &repo.Options{DisableRepositoryLog: true, TimeNowFunc: store.now}))(t)
	u.fixture = &fixture{t, o, r, func(order.Report) error { return nil }}
	return u
}

// begin starts an operation, during which the listings omit some blobs.
func (u *unreliableRepository) begin(omits func(blob.ID) bool) {
	u.store.omits = omits
	u.storage.Storage = must.Get(wrapStorage(u.t.Context(), u.store))(u.t)
	must.Succeed(u.t, u.repo.Refresh(u.t.Context()))
}

// beginWithoutInventory starts an operation as Kopia's CLI or an earlier release would.
func (u *unreliableRepository) beginWithoutInventory() {
	u.store.omits, u.storage.Storage = omitNothing, u.store
	must.Succeed(u.t, u.repo.Refresh(u.t.Context()))
}

// omitRandomly omits a few blobs, half of them, or all. Kopia's names are random, so the seed chooses by age.
func (u *unreliableRepository) omitRandomly() func(blob.ID) bool {
	share := []float64{0.1, 0.1, 0.5, 1}[u.random.IntN(4)]
	byAge := slices.SortedFunc(maps.Values(u.store.blobs), func(a, b storedBlob) int { return a.Timestamp.Compare(b.Timestamp) })
	random := rand.New(rand.NewPCG(u.random.Uint64(), 0))
	omitted := map[blob.ID]bool{}
	for _, b := range slices.Backward(byAge) {
		omitted[b.BlobID] = random.Float64() < share
	}
	return func(id blob.ID) bool { return omitted[id] || share == 1 }
}

// changeAndBackUp replaces one file, and gives another a content that an expired backup may have had.
func (u *unreliableRepository) changeAndBackUp() {
	write := func(name string, version int) {
		noise := make([]byte, 10_000)
		_, _ = rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, name, version))).Read(noise)
		must.Succeed(u.t, os.WriteFile(filepath.Join(u.Path, name), noise, 0o600))
	}
	write("dump", len(u.written))
	write("recurring", u.random.IntN(12))
	write(fmt.Sprint("log", u.random.IntN(4)), len(u.written))
	u.written = append(u.written, treetest.Describe(u.t, u.Path))
	must.Get(u.backUp())(u.t)
}

func (u *unreliableRepository) maintain() *messages.RepositoryMaintained {
	return must.Get(maintain(u.t.Context(), u.repo.(repo.DirectRepository)))(u.t)
}

func (u *unreliableRepository) mustMaintainAfter(d time.Duration, omits func(blob.ID) bool) {
	u.t.Helper()
	u.store.elapsed += d
	u.begin(omits)
	if result := u.maintain(); result.Error != "" || result.Skipped != "" {
		u.t.Fatalf("after %v, the maintenance did not run: %v", u.store.elapsed, result)
	}
}

func (u *unreliableRepository) expectBackups() {
	u.t.Helper()
	want := u.written[max(len(u.written)-u.Keep, 0):]
	var got []string
	all := must.Get(snapshots(u.t.Context(), u.repo))(u.t)
	for _, m := range all {
		o := order.Order{Path: treetest.MemoryDir(u.t), Backup: backupOf(m).ID}
		must.Get(restore(u.t.Context(), u.repo, o, all))(u.t)
		got = append(got, treetest.Describe(u.t, o.Path))
	}
	if !slices.Equal(got, want) {
		u.t.Fatalf("after %v, the backups are\n%q\nwant\n%q", u.store.elapsed, got, want)
	}
}

// passEpochs calls passDay until Kopia has made a checkpoint of eight epochs, and their own indexes are deleted.
func (u *unreliableRepository) passEpochs(passDay func(date int)) {
	for date := 0; len(u.store.names("xr")) == 0 || len(u.store.names("xs0_")) > 0; date++ {
		if date == 50 {
			u.t.Fatalf("the index is not compacted: %v", u.store.names("x"))
		}
		passDay(date)
	}
	for range 5 {
		u.mustMaintainAfter(day, omitNothing)
	}
	u.beginWithoutInventory()
	u.expectBackups()
	if packs := u.store.names("p"); len(packs) > 12 { // at most one for each file of each backup
		u.t.Errorf("%d backups have left %d packs", len(u.written), len(packs))
	}
}

// Every listing of every backup, maintenance and restore can omit any blob.
func TestShortListingsLoseNothing(t *testing.T) {
	t.Parallel()
	u := newUnreliableRepository(t, 1)
	u.passEpochs(func(int) {
		for range 4 {
			u.store.elapsed += day / 4
			u.begin(u.omitRandomly())
			u.changeAndBackUp()
		}
		u.mustMaintainAfter(0, u.omitRandomly())
		u.begin(u.omitRandomly())
		u.expectBackups()
	})
}

// The backups are not in the inventory, so only a run's listing reveals them. That of every other run is short.
func TestOneListingDecidesNothing(t *testing.T) {
	t.Parallel()
	u := newUnreliableRepository(t, 2)
	u.passEpochs(func(date int) {
		for range 4 {
			u.store.elapsed += day / 4
			u.beginWithoutInventory()
			u.changeAndBackUp()
		}
		if date%2 == 0 {
			u.mustMaintainAfter(0, omitNothing)
		} else {
			u.begin(u.omitRandomly())
			u.maintain() // it may notice the gap, and fail
		}
		u.beginWithoutInventory()
		u.expectBackups()
	})
}

// Nothing is recorded of this repository, as after an upgrade. The first listing omits the last backup, which was long ago.
func TestFirstRunChangesNothing(t *testing.T) {
	t.Parallel()
	u := newUnreliableRepository(t, 3)
	u.changeAndBackUp()
	u.mustMaintainAfter(0, omitNothing)
	u.beginWithoutInventory()
	older := u.store.names("x")
	u.changeAndBackUp()
	delete(u.store.blobs, findingsBlob)
	delete(u.store.blobs, inventoryBlob)
	before := slices.Concat(u.store.names("p"), u.store.names("q"), u.store.names("x"))
	omitLast := func(id blob.ID) bool { return hasPrefix(id, "x") && !slices.Contains(older, id) }
	for _, d := range []time.Duration{10 * day, time.Hour, 20 * time.Hour} { // repeated within a day
		u.mustMaintainAfter(d, omitLast)
	}
	if after := slices.Concat(u.store.names("p"), u.store.names("q"), u.store.names("x")); !slices.Equal(after, before) {
		t.Errorf("the blobs are %v, want %v", after, before)
	}
	u.mustMaintainAfter(day, omitNothing)
	u.expectBackups()
}

// Another program has advanced the epochs. The first run's listing omits a blob of the epoch that is due for compaction.
func TestCompactionWaitsForASecondListing(t *testing.T) {
	t.Parallel()
	u := newUnreliableRepository(t, 6)
	u.beginWithoutInventory()
	u.changeAndBackUp()
	older := u.store.names("x")
	u.changeAndBackUp()
	must.Succeed(t, u.store.PutBlob(t.Context(), "xe2", payload("epoch-marker"), blob.PutOptions{}))
	u.mustMaintainAfter(day, func(id blob.ID) bool { return hasPrefix(id, "xn0_") && !slices.Contains(older, id) })
	if compacted := u.store.names("xs"); len(compacted) > 0 {
		t.Errorf("the first run has written %v", compacted)
	}
	u.mustMaintainAfter(day, omitNothing)
	if len(u.store.names("xs0_")) == 0 {
		t.Error("the second run has not compacted the epoch")
	}
	u.beginWithoutInventory()
	u.expectBackups()
}

func TestExpiredDataTakesFiveRuns(t *testing.T) {
	t.Parallel()
	u := newUnreliableRepository(t, 4)
	u.Keep = 1
	u.changeAndBackUp()
	expiring := u.store.names("p")[0]
	for range 3 {
		u.mustMaintainAfter(day, omitNothing)
	}
	u.changeAndBackUp()
	type state struct{ isMarked, isStored bool }
	for run, want := range []state{{false, true}, {true, true}, {true, true}, {false, true}, {false, false}} {
		u.mustMaintainAfter(day, omitNothing)
		u.mustMaintainAfter(0, omitNothing) // an immediate repetition does not count
		got := state{isStored: slices.Contains(u.store.names("p"), expiring)}
		must.Succeed(t, u.repo.(repo.DirectRepository).ContentReader().IterateContents(t.Context(), content.IterateOptions{IncludeDeleted: true}, func(c content.Info) error {
			got.isMarked = got.isMarked || c.Deleted && c.PackBlobID == expiring
			return nil
		}))
		if got != want {
			t.Errorf("after run %d, the expired data is %+v, want %+v", run+1, got, want)
		}
	}
	u.expectBackups()
}

// Each case is a copy of a repository that is not finished.
func TestMaintenanceRefusesAMissingIndex(t *testing.T) {
	t.Parallel()
	u := newUnreliableRepository(t, 5)
	u.begin(omitNothing)
	u.changeAndBackUp()
	u.mustMaintainAfter(0, omitNothing)
	u.changeAndBackUp()
	complete, indexes := u.store.blobs, u.store.names("x")
	for cause, missing := range map[string][]blob.ID{
		string(indexes[0]) + " is missing": indexes[:1],
		"the owner":                        slices.Concat(indexes, []blob.ID{inventoryBlob}),
		"data, but no index":               slices.Concat(indexes, []blob.ID{inventoryBlob, "kopia.maintenance"}),
	} {
		u.store.blobs = maps.Clone(complete)
		for _, id := range missing {
			delete(u.store.blobs, id)
		}
		before := u.store.names("")
		for range 3 {
			u.store.elapsed += day
			u.begin(omitNothing)
			if result := u.maintain(); !strings.Contains(result.Error, cause) {
				t.Errorf("got %v, want an error with %q", result, cause)
			}
		}
		if after := u.store.names(""); !slices.Equal(after, before) {
			t.Errorf("%s: the blobs are %v, want %v", cause, after, before)
		}
	}
	u.store.blobs = complete
	u.mustMaintainAfter(0, omitNothing)
	u.expectBackups()
}
