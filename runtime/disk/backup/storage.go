package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/kopia/kopia/repo/blob"
)

// bufferedType names a bufferedStorage in the temporary configuration file by which Kopia
// reopens a storage. The repository itself does not record it.
const bufferedType = "troupe-buffered"

type bufferedOptions struct{ Storage blob.ConnectionInfo }

func init() {
	blob.AddSupportedStorage(bufferedType, bufferedOptions{}, func(ctx context.Context, o *bufferedOptions, create bool) (blob.Storage, error) {
		s, err := blob.NewStorage(ctx, o.Storage, create)
		if err != nil {
			return nil, err
		}
		return wrapStorage(ctx, s)
	})
}

// wrapStorage returns the storage through which one operation uses a repository.
func wrapStorage(ctx context.Context, s blob.Storage) (blob.Storage, error) {
	inventoried, err := newInventoriedStorage(ctx, s)
	if err != nil {
		return nil, err
	}
	return trackUploads(ctx, newBufferedStorage(inventoried)), nil
}

const (
	smallRead = 32 << 10  // larger reads always go to the storage
	blockSize = 256 << 10 // the unit of read-ahead
	maxBlocks = 128
	// A block is fetched whole once denseBytes have been read from it and its predecessor. This
	// bounds the bytes that are fetched in vain, also when a backup reads back only a sample.
	denseBytes = blockSize / 4
)

// bufferedStorage reads ahead in pack blobs. Kopia stores thousands of small files in one
// pack, and would send a request for each. A pack never changes, and the blocks hold only what
// the storage has returned, so reading a backup back still verifies the storage.
type bufferedStorage struct {
	blob.Storage

	mu     sync.Mutex // guards block.requestedBytes, and adding to blocks
	blocks *lru.Cache[blockID, *block]
}

type blockID struct {
	pack  blob.ID
	index int64
}

// block is a range of a pack. It overlaps the next block by smallRead, so it contains every
// small read that starts in it.
type block struct {
	requestedBytes int64 // bytes that were requested

	fetching sync.Mutex
	fetched  bool
	data     []byte // nil if the pack ends within the block
}

func newBufferedStorage(s blob.Storage) *bufferedStorage {
	blocks, _ := lru.New[blockID, *block](maxBlocks) // fails only for a size below 1
	return &bufferedStorage{Storage: s, blocks: blocks}
}

// ConnectionInfo implements [blob.Storage].
func (s *bufferedStorage) ConnectionInfo() blob.ConnectionInfo {
	return blob.ConnectionInfo{Type: bufferedType, Config: &bufferedOptions{s.Storage.ConnectionInfo()}}
}

// GetBlob implements [blob.Storage].
func (s *bufferedStorage) GetBlob(ctx context.Context, id blob.ID, offset, length int64, out blob.OutputBuffer) error {
	isSmall := offset >= 0 && length > 0 && length <= smallRead
	if isSmall && isPack(id) {
		data, err := s.readAhead(ctx, blockID{id, offset / blockSize}, length)
		if err != nil {
			return err
		}
		if data != nil {
			out.Reset()
			start := offset % blockSize
			_, err := out.Write(data[start : start+length])
			return err
		}
	}
	return s.Storage.GetBlob(ctx, id, offset, length, out)
}

// readAhead records a read of length bytes. It returns the block's data, or nil if the read must go to the storage.
func (s *bufferedStorage) readAhead(ctx context.Context, id blockID, length int64) ([]byte, error) {
	b, dense := s.recordRead(id, length)
	b.fetching.Lock()
	defer b.fetching.Unlock()
	if dense && !b.fetched {
		var whole buffer
		whole.Grow(blockSize + smallRead)
		switch err := s.Storage.GetBlob(ctx, id.pack, id.index*blockSize, blockSize+smallRead, &whole); {
		case err == nil:
			b.data = whole.Bytes()
		case !errors.Is(err, blob.ErrInvalidRange):
			return nil, err
		}
		b.fetched = true
	}
	return b.data, nil
}

// recordRead counts a read of a block. dense reports whether the block is now worth fetching whole.
func (s *bufferedStorage) recordRead(id blockID, length int64) (b *block, dense bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, ok := s.blocks.Get(id)
	if !ok {
		b = &block{}
		s.blocks.Add(id, b)
	}
	b.requestedBytes += length
	nearby := b.requestedBytes
	if previous, ok := s.blocks.Peek(blockID{id.pack, id.index - 1}); ok {
		nearby += previous.requestedBytes
	}
	return b, nearby >= denseBytes
}

// PutBlob implements [blob.Storage].
func (s *bufferedStorage) PutBlob(ctx context.Context, id blob.ID, data blob.Bytes, o blob.PutOptions) error {
	return s.Storage.PutBlob(ctx, id, presized{data}, o)
}

// presized spares Kopia's WebDAV storage from doubling its buffer until a pack of 20 MiB fits.
type presized struct{ blob.Bytes }

// WriteTo implements [io.WriterTo].
func (p presized) WriteTo(w io.Writer) (int64, error) {
	if b, ok := w.(*bytes.Buffer); ok {
		b.Grow(p.Length())
	}
	return p.Bytes.WriteTo(w)
}
