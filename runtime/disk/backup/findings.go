package backup

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"sync"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

const (
	// findingsBlob holds the gob-encoded [findings] of the last run. Kopia ignores it.
	findingsBlob = "troupe.findings"
	// confirmAfter is a day, less what the timestamps of two daily runs can lack of one.
	confirmAfter = day - time.Minute
)

// findings lets the maintenance act only on what two runs, a day apart, have found, such as an unreferenced pack.
type findings struct {
	mu sync.Mutex
	// Both map a digest to how long ago a run first found it. Only the storage's clock adds to that, so it does not matter
	// which node ran.
	earlier, current map[digest]time.Duration
}

// digest stands for a text, in less memory.
type digest uint64

func digestOf(text string) digest {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text)) // never fails
	return digest(h.Sum64())
}

// load begins a run with the findings of the last. now is the storage's time.
func (f *findings) load(ctx context.Context, r blob.Reader, now time.Time) error {
	f.current = map[digest]time.Duration{}
	var data buffer
	stored, err := r.GetMetadata(ctx, findingsBlob)
	if err == nil {
		err = r.GetBlob(ctx, findingsBlob, 0, -1, &data)
	}
	if err != nil && !errors.Is(err, blob.ErrBlobNotFound) {
		return fmt.Errorf("read %s: %w", findingsBlob, err)
	}
	if gob.NewDecoder(&data).Decode(&f.earlier) != nil {
		f.earlier = nil // missing or damaged: this run is the first
	}
	for d := range f.earlier {
		f.earlier[d] += max(now.Sub(stored.Timestamp), 0)
	}
	return nil
}

// confirm records a finding of this run, and reports whether a run has also found it a day ago.
func (f *findings) confirm(finding string) bool {
	d := digestOf(finding)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current[d] = f.earlier[d]
	return f.earlier[d] >= confirmAfter
}

// keepEarlier carries the earlier findings over a run that has not examined everything.
func (f *findings) keepEarlier() {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.Copy(f.current, f.earlier)
}

// save replaces the stored findings, so what this run has not found again starts over.
func (f *findings) save(ctx context.Context, s blob.Storage) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var data bytes.Buffer
	if err := gob.NewEncoder(&data).Encode(f.current); err != nil {
		return err
	}
	return s.PutBlob(ctx, findingsBlob, payload(data.Bytes()), blob.PutOptions{})
}
