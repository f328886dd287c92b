package backup

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/kopia/kopia/repo/blob"
)

// countedPack is a storage in which every blob has the same data.
type countedPack struct {
	blob.Storage
	data            []byte
	failure         error
	requests, bytes atomic.Int64
}

func newCountedPack() *countedPack {
	p := &countedPack{data: make([]byte, 20<<20+5000)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(p.data)
	return p
}

func (p *countedPack) GetBlob(_ context.Context, _ blob.ID, offset, length int64, out blob.OutputBuffer) error {
	p.requests.Add(1)
	if p.failure != nil {
		return p.failure
	}
	out.Reset()
	n, _ := out.Write(p.data[offset:min(offset+length, int64(len(p.data)))])
	p.bytes.Add(int64(n))
	return blob.EnsureLengthExactly(n, length)
}

// Kopia stores thousands of small files in one pack, a blob whose ID starts with "p", and reads each separately.
// Reading ahead must save requests when all are read, and waste few bytes when only one in oneIn is. A scheduled backup
// verifies a sample of one in sampleOneIn (16) files.
func TestReadAhead(t *testing.T) {
	const size = 2100
	for name, c := range map[string]struct {
		id                    blob.ID
		oneIn                 int
		maxRequests, maxBytes float64 // relative to what was requested
	}{
		"all files of a pack take few requests":    {"p1", 1, 0.05, 1.2},
		"a sample fetches little more than itself": {"p1", sampleOneIn, 1, 1.2},
		"other blobs are not read ahead":           {"xn1", 1, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			pack, random := newCountedPack(), rand.New(rand.NewPCG(1, 2))
			s, offsets := newBufferedStorage(pack), make(chan int64)
			var readers sync.WaitGroup
			for range concurrentFiles {
				readers.Go(func() {
					var out buffer
					for at := range offsets {
						if err := s.GetBlob(t.Context(), c.id, at, size, &out); err != nil || !bytes.Equal(out.Bytes(), pack.data[at:at+size]) {
							t.Errorf("offset %d: wrong data, error %v", at, err)
						}
					}
				})
			}
			reads := 0.0
			for at := int64(0); at+size <= int64(len(pack.data)); at += size {
				if random.IntN(c.oneIn) == 0 {
					offsets <- at
					reads++
				}
			}
			close(offsets)
			readers.Wait()
			if requests, fetched := pack.requests.Load(), pack.bytes.Load(); float64(requests) > c.maxRequests*reads || float64(fetched) > c.maxBytes*reads*size {
				t.Errorf("%.0f reads of %d bytes took %d requests for %d bytes", reads, size, requests, fetched)
			}
		})
	}
}

// Reading ahead starts once small reads have taken denseBytes from one region. Each loop reads twice that amount, so it
// covers both direct reads and reading ahead.
func TestReadAheadReportsErrors(t *testing.T) {
	pack := newCountedPack()
	s, end := newBufferedStorage(pack), int64(len(pack.data))
	for range 2 * denseBytes / smallRead {
		if err := s.GetBlob(t.Context(), "p1", end-10, smallRead, &buffer{}); !errors.Is(err, blob.ErrInvalidRange) {
			t.Fatalf("a read past the end returns %v", err)
		}
	}
	pack.failure = blob.ErrBlobNotFound
	for range 2 * denseBytes / smallRead {
		if err := s.GetBlob(t.Context(), "p1", 0, smallRead, &buffer{}); !errors.Is(err, blob.ErrBlobNotFound) {
			t.Fatalf("a read of a missing pack returns %v", err)
		}
	}
	pack.failure = nil
	var out buffer
	if err := s.GetBlob(t.Context(), "p1", 0, smallRead, &out); err != nil || !bytes.Equal(out.Bytes(), pack.data[:smallRead]) {
		t.Errorf("wrong data after the storage has recovered, error %v", err)
	}
}
