//go:build integration

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// writes runs one writer and one watch through each of several servers. A writer increments a counter in
// its own object, and each watch must see every value of all writers exactly once. If an acknowledged
// write is lost, the next one conflicts.
type writes struct {
	t       *testing.T
	writers []*writer
	cancel  context.CancelFunc
	stop    atomic.Bool
	writing sync.WaitGroup
	watches sync.WaitGroup
}

type writer struct {
	host  *lab.Host
	name  string
	acked atomic.Int64 // the last number
	seen  atomic.Int64 // how many numbers of all writers the watch saw

	mu  sync.Mutex
	gap time.Duration // the longest between two acknowledgements
}

const (
	writeEvery = 20 * time.Millisecond
	maxWrites  = 20_000 // per writer
)

// startWriters starts the writers. Their objects have the label load=name.
func startWriters(t *testing.T, name string, hosts ...*lab.Host) *writes {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	l := &writes{t: t, cancel: cancel}
	t.Cleanup(func() { // also when the test has failed
		cancel()
		l.writing.Wait()
		l.watches.Wait()
	})
	before, err := sdk.For[*corev1.ConfigMap](e2e.DialSDK(t, hosts[0])).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for i, h := range hosts {
		w := &writer{host: h, name: fmt.Sprintf("%s-%d", name, i)}
		objects := sdk.For[*corev1.ConfigMap](e2e.DialSDK(t, h)).Namespace("default")
		counts := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: w.name, Labels: map[string]string{"load": name}}, Data: map[string]string{"n": "0"}}
		l.writers = append(l.writers, w)
		l.watches.Go(func() {
			l.watch(ctx, w, objects, metav1.ListOptions{LabelSelector: "load=" + name, ResourceVersion: before.Version})
		})
		l.writing.Go(func() { l.count(ctx, w, objects, counts) })
	}
	return l
}

func (l *writes) count(ctx context.Context, w *writer, objects sdk.Objects[*corev1.ConfigMap], now *corev1.ConfigMap) {
	tick := time.NewTicker(writeEvery)
	defer tick.Stop()
	last := time.Now()
	for n := int64(0); n < maxWrites && !l.stop.Load(); {
		id := sdk.WithID(ctx, fmt.Sprintf("%s-%d-%s", w.name, n, now.UID)) // the same key for every retry
		var written *corev1.ConfigMap
		var err error
		if n == 0 {
			written, err = objects.Create(id, now, metav1.CreateOptions{})
		} else {
			now.Data["n"] = strconv.FormatInt(n, 10)
			written, err = objects.Update(id, now, metav1.UpdateOptions{})
		}
		switch {
		case err == nil:
			w.mu.Lock()
			w.gap = max(w.gap, time.Since(last))
			w.mu.Unlock()
			now, last = written, time.Now()
			w.acked.Store(n)
			n++
		case ctx.Err() != nil:
			return
		case errors.Is(err, sdk.ErrNoAgent), errors.Is(err, sdk.ErrUnavailable), errors.Is(err, sdk.ErrTooManyRequests), errors.Is(err, sdk.ErrOutcomeUnknown):
		default:
			l.t.Errorf("%s through %s: write %d: %v", w.name, w.host.Name, n, err)
			return
		}
		<-tick.C
	}
}

func (l *writes) watch(ctx context.Context, w *writer, objects sdk.Objects[*corev1.ConfigMap], o metav1.ListOptions) {
	last := map[string]int64{}
	for e, err := range objects.Watch(ctx, o) {
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			l.t.Errorf("the watch through %s: %v", w.host.Name, err)
			return
		}
		n, err := strconv.ParseInt(e.Object.Data["n"], 10, 64)
		if before, ok := last[e.Object.Name]; err != nil || ok && n != before+1 || !ok && n != 0 {
			l.t.Errorf("the watch through %s: %s of %s: %d after %d (known: %t)", w.host.Name, e.Type, e.Object.Name, n, before, ok)
		}
		last[e.Object.Name] = n
		w.seen.Add(1)
	}
}

// awaitProgress waits until the writers of the given hosts have completed further writes.
func (l *writes) awaitProgress(what string, through ...*lab.Host) {
	l.t.Helper()
	const furtherWrites = 20
	from := map[*writer]int64{}
	for _, w := range l.writers {
		from[w] = w.acked.Load()
	}
	lab.Eventually(l.t, e2e.Timeout, "writes continue: "+what, func() error {
		for _, h := range through {
			for _, w := range l.writers {
				if got := w.acked.Load() - from[w]; w.host.Name == h.Name && got < furtherWrites {
					return fmt.Errorf("%d through %s", got, h.Name)
				}
			}
		}
		return nil
	})
}

// stopAndVerify stops the writers, and checks that every server and every watch has all their writes.
func (l *writes) stopAndVerify() {
	t := l.t
	t.Helper()
	l.stop.Store(true)
	l.writing.Wait() // bounded by the SDK's timeout for an unknown outcome
	sum := int64(0)
	for _, w := range l.writers {
		sum += w.acked.Load() + 1 // counters start at 0
	}
	lab.Eventually(t, e2e.Timeout, "every write is seen by every watch", func() error {
		for _, w := range l.writers {
			if got := w.seen.Load(); got != sum {
				return fmt.Errorf("%d of %d through %s", got, sum, w.host.Name)
			}
		}
		return nil
	})
	l.cancel()
	l.watches.Wait()
	for _, w := range l.writers {
		for _, reader := range l.writers {
			found, err := reader.host.Client().CoreV1().ConfigMaps("default").Get(t.Context(), w.name, metav1.GetOptions{})
			if want := strconv.FormatInt(w.acked.Load(), 10); err != nil || found.Data["n"] != want {
				t.Errorf("%s on %s: %v %v, want %s", w.name, reader.host.Name, found.Data, err, want)
			}
		}
		t.Logf("through %s: %d writes, %s at most between two", w.host.Name, w.acked.Load()+1, w.gap.Round(time.Millisecond))
	}
}
