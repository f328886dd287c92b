package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/kopia/kopia/repo/blob"
)

// Kopia finds its index by listing the storage, and stores have returned incomplete listings without an error. A
// maintenance would then take live data for garbage, or compact an epoch without it. A backup would write into an epoch
// that nobody reads any more, or reuse a deleted content. So the inventory names the index blobs, and is itself read
// by name. It lacks what another program has written, until a listing has shown that once.

// inventoryBlob holds the names of an [inventory], one on each line. Kopia ignores it.
const inventoryBlob = "troupe.indexes"

// indexPrefix begins the name of each index blob. The second letter is its kind.
const indexPrefix = "x"

const (
	uncompactedKind = "n" // xnEPOCH_…
	compactedKind   = "s" // xsEPOCH_…
	checkpointKind  = "r" // xrFIRST_LAST_…
	epochMarkerKind = "e" // xeEPOCH
	watermarkKind   = "w" // xwSECONDS
)

var indexName = regexp.MustCompile(`^x([nsrew])(\d+)(?:_(\d+)_)?[\w-]*$`)

// indexBlob is what the name of an index blob says.
type indexBlob struct {
	kind        string
	first, last int64 // the epochs that it covers, or the time of a watermark
}

func parseIndexBlob(id blob.ID) (b indexBlob, ok bool) {
	match := indexName.FindStringSubmatch(string(id))
	if match == nil {
		return b, false
	}
	b.kind = match[1]
	b.first, _ = strconv.ParseInt(match[2], 10, 64) // digits
	b.last = b.first
	if b.kind == checkpointKind {
		b.last, _ = strconv.ParseInt(match[3], 10, 64)
	}
	return b, true
}

// supersedes reports whether Kopia has no use for old once b exists.
func (b indexBlob) supersedes(old indexBlob) bool {
	covers := b.first <= old.first && old.last <= b.last
	switch b.kind {
	case compactedKind:
		return covers && old.kind == uncompactedKind
	case checkpointKind:
		return covers && (old.kind == uncompactedKind || old.kind == compactedKind)
	case epochMarkerKind, watermarkKind:
		return old.kind == b.kind && old.first < b.first
	}
	return false
}

// inventory is the index blobs that a repository needs.
type inventory map[blob.ID]indexBlob

// add adds the index blobs among ids, and removes those that are superseded.
func (v inventory) add(ids ...blob.ID) {
	distinct := map[indexBlob]bool{}
	for _, id := range ids {
		if b, ok := parseIndexBlob(id); ok {
			v[id] = b
		}
	}
	for _, b := range v {
		distinct[b] = true
	}
	for b := range distinct {
		maps.DeleteFunc(v, func(_ blob.ID, old indexBlob) bool { return b.supersedes(old) })
	}
}

func (v inventory) names() []blob.ID { return slices.Sorted(maps.Keys(v)) }

func readInventory(ctx context.Context, r blob.Reader) (inventory, error) {
	var text buffer
	if err := r.GetBlob(ctx, inventoryBlob, 0, -1, &text); err != nil && !errors.Is(err, blob.ErrBlobNotFound) {
		return nil, fmt.Errorf("read %s: %w", inventoryBlob, err)
	}
	var ids []blob.ID
	for name := range strings.FieldsSeq(text.String()) {
		ids = append(ids, blob.ID(name))
	}
	v := inventory{}
	v.add(ids...)
	return v, nil
}

// updateInventory changes the stored inventory. It reads that again, because another cluster may have added to it.
func updateInventory(ctx context.Context, s blob.Storage, change func(inventory)) error {
	v, err := readInventory(ctx, s)
	if err != nil {
		return err
	}
	before := v.names()
	change(v)
	after := v.names()
	if slices.Equal(before, after) {
		return nil
	}
	var text payload
	for _, id := range after {
		text = fmt.Appendln(text, id)
	}
	return s.PutBlob(ctx, inventoryBlob, text, blob.PutOptions{})
}

// inventoriedStorage completes each listing of index blobs from the inventory, and records those that it writes.
type inventoriedStorage struct {
	blob.Storage

	mu    sync.Mutex
	known inventory // the stored inventory, and what has been listed or written since
}

func newInventoriedStorage(ctx context.Context, s blob.Storage) (*inventoriedStorage, error) {
	known, err := readInventory(ctx, s)
	return &inventoriedStorage{Storage: s, known: known}, err
}

// ListBlobs implements [blob.Storage].
func (s *inventoriedStorage) ListBlobs(ctx context.Context, prefix blob.ID, visit func(blob.Metadata) error) error {
	if !hasPrefix(prefix, indexPrefix) {
		return s.Storage.ListBlobs(ctx, prefix, visit)
	}
	all, err := blob.ListAllBlobs(ctx, s.Storage, prefix)
	if err != nil {
		return err
	}
	for _, id := range s.findOmitted(prefix, blob.IDsFromMetadata(all)) {
		switch m, err := s.GetMetadata(ctx, id); {
		case err == nil:
			m.BlobID = id
			all = append(all, m)
		case !errors.Is(err, blob.ErrBlobNotFound): // checkIndex reports a missing blob; what is left can still be restored
			return err
		}
	}
	for _, m := range all {
		if err := visit(m); err != nil {
			return err
		}
	}
	return nil
}

// findOmitted records a listing, and returns the known blobs that it lacks.
func (s *inventoriedStorage) findOmitted(prefix blob.ID, listed []blob.ID) []blob.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known.add(listed...)
	return slices.DeleteFunc(s.known.without(listed), func(id blob.ID) bool { return !hasPrefix(id, prefix) })
}

// without returns the names in v that are not among ids.
func (v inventory) without(ids []blob.ID) []blob.ID {
	rest := maps.Clone(v)
	for _, id := range ids {
		delete(rest, id)
	}
	return rest.names()
}

// PutBlob implements [blob.Storage].
func (s *inventoriedStorage) PutBlob(ctx context.Context, id blob.ID, data blob.Bytes, o blob.PutOptions) error {
	if err := s.Storage.PutBlob(ctx, id, data, o); err != nil || !hasPrefix(id, indexPrefix) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.known.add(id)
	// The blob has taken effect, so its writer must not fail. The next writer that lists it records it.
	_ = updateInventory(ctx, s.Storage, func(stored inventory) { stored.add(s.known.names()...) })
	return nil
}

// DeleteBlob implements [blob.Storage]. Kopia takes back an index blob that it has written into an outdated epoch. All
// other index blobs that it deletes are superseded.
func (s *inventoriedStorage) DeleteBlob(ctx context.Context, id blob.ID) error {
	if err := s.forget(ctx, id); err != nil {
		return err
	}
	return s.Storage.DeleteBlob(ctx, id)
}

func (s *inventoriedStorage) forget(ctx context.Context, id blob.ID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, isKnown := s.known[id]; !isKnown {
		return nil
	}
	delete(s.known, id)
	return updateInventory(ctx, s.Storage, func(stored inventory) { delete(stored, id) })
}
