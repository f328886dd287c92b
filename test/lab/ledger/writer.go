// Package ledger writes numbers to a database or to the API, records which writes were
// acknowledged, and finds those that are lost.
package ledger

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const maxWrites = 200_000

// Store is a connection to something that stores a set of numbers.
type Store interface {
	Add(ctx context.Context, n int) error
	All(ctx context.Context) ([]string, error)
	Close()
}

// Dialer connects to a store.
type Dialer func(context.Context) (Store, error)

// Writes maps numbers to the time of their acknowledgement.
type Writes map[int]time.Time

func (w Writes) String() string {
	if len(w) == 0 {
		return "no writes"
	}
	numbers := slices.Sorted(maps.Keys(w))
	first, last := w[numbers[0]], w[numbers[len(numbers)-1]]
	return fmt.Sprintf("%d writes that were acknowledged from %s to %s", len(w), first.Format(time.StampMilli), last.Format(time.StampMilli))
}

// Writer writes numbers to a store, one after another.
type Writer struct {
	Name string
	Dial Dialer

	writing sync.Mutex
	mu      sync.Mutex
	acked   Writes
	lastErr error
}

// Start writes with a pause of interval until the test ends.
func Start(t *testing.T, name string, interval time.Duration, dial Dialer) *Writer {
	w := &Writer{Name: name, Dial: dial, acked: Writes{}}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		var store Store
		for n := 0; n < maxWrites && t.Context().Err() == nil; n++ {
			if store = w.write(t.Context(), store, n); store == nil {
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(interval)
		}
		if store != nil {
			store.Close()
		}
	})
	return w
}

// write writes n, and returns the connection to reuse, or nil if a new one is needed.
func (w *Writer) write(ctx context.Context, store Store, n int) Store {
	w.writing.Lock()
	defer w.writing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var err error
	if store == nil {
		store, err = w.Dial(ctx)
	}
	if err == nil {
		if err = store.Add(ctx, n); err != nil {
			store.Close()
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lastErr = err; err != nil {
		return nil
	}
	w.acked[n] = time.Now()
	return store
}

// Pause waits for the current write, and holds back further ones until resume is called.
func (w *Writer) Pause() (resume func()) {
	w.writing.Lock()
	return w.writing.Unlock
}

// Acknowledged returns the writes that the store must have.
func (w *Writer) Acknowledged() Writes {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.acked)
}

// ForgetSince accepts the loss of the writes between the time of a restored copy and now.
func (w *Writer) ForgetSince(copied time.Time) {
	resume := w.Pause()
	defer resume()
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.acked, func(_ int, at time.Time) bool { return at.After(copied) })
}

// AwaitProgress waits until n further writes are acknowledged.
func (w *Writer) AwaitProgress(t *testing.T, n int) {
	t.Helper()
	before := len(w.Acknowledged())
	lab.Eventually(t, e2e.Timeout, w.Name+" accepts writes", func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if got := len(w.acked) - before; got < n {
			return fmt.Errorf("%d of %d were acknowledged; last error: %v", got, n, w.lastErr)
		}
		return nil
	})
}

// Missing returns the writes that were acknowledged until a time, and that a store lacks.
func (w *Writer) Missing(t *testing.T, until time.Time, dial Dialer) Writes {
	t.Helper()
	missing := w.Acknowledged()
	maps.DeleteFunc(missing, func(_ int, at time.Time) bool { return at.After(until) })
	if len(missing) == 0 {
		t.Fatalf("%s had acknowledged no write by %s", w.Name, until)
	}
	var stored []string
	lab.Eventually(t, e2e.Timeout, w.Name+" is read", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		store, err := dial(ctx)
		if err != nil {
			return err
		}
		defer store.Close()
		stored, err = store.All(ctx)
		return err
	})
	for _, text := range stored {
		n, err := strconv.Atoi(text)
		if err != nil {
			t.Fatalf("%s has %q, which was never written", w.Name, text)
		}
		delete(missing, n)
	}
	return missing
}
