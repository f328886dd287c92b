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

// writes are one writer through each of some servers, which counts in an object of
// its own, and a watch through each, which sees every number of all, once. A
// number that was acknowledged and is lost makes the next one a conflict.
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
	writeMost  = 20_000 // of one writer
)

// write begins to write; its objects have the label load=name.
func write(t *testing.T, name string, hosts ...*lab.Host) *writes {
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
	for n := int64(0); n < writeMost && !l.stop.Load(); {
		id := sdk.WithID(ctx, fmt.Sprintf("%s-%d-%s", w.name, n, now.UID)) // however often it is tried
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

// goOn returns when the writers through these hosts have written on.
func (l *writes) goOn(what string, through ...*lab.Host) {
	l.t.Helper()
	const on = 20
	from := map[*writer]int64{}
	for _, w := range l.writers {
		from[w] = w.acked.Load()
	}
	lab.Eventually(l.t, e2e.Timeout, "writes go on: "+what, func() error {
		for _, h := range through {
			for _, w := range l.writers {
				if got := w.acked.Load() - from[w]; w.host.Name == h.Name && got < on {
					return fmt.Errorf("%d through %s", got, h.Name)
				}
			}
		}
		return nil
	})
}

// end stops the writers. All that they wrote is on every server, and every
// watch has seen it.
func (l *writes) end() {
	t := l.t
	t.Helper()
	l.stop.Store(true)
	l.writing.Wait() // for at most as long as the SDK asks what became of a write
	sum := int64(0)
	for _, w := range l.writers {
		sum += w.acked.Load() + 1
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
		for _, at := range l.writers {
			found, err := at.host.Client().CoreV1().ConfigMaps("default").Get(t.Context(), w.name, metav1.GetOptions{})
			if want := strconv.FormatInt(w.acked.Load(), 10); err != nil || found.Data["n"] != want {
				t.Errorf("%s on %s: %v %v, want %s", w.name, at.host.Name, found.Data, err, want)
			}
		}
		t.Logf("through %s: %d writes, %s at most between two", w.host.Name, w.acked.Load()+1, w.gap.Round(time.Millisecond))
	}
}
