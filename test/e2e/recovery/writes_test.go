//go:build integration

package recovery_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// load writes ConfigMaps from several callers until stopped, and keeps what was
// acknowledged.
type load struct {
	mu    sync.Mutex
	acked map[string]bool
	stop  context.CancelFunc
	done  sync.WaitGroup
}

func startLoad(t *testing.T, client kubernetes.Interface, callers int, round string) *load {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{acked: map[string]bool{}, stop: cancel}
	var n atomic.Int64
	for range callers {
		l.done.Go(func() {
			for ctx.Err() == nil {
				name := fmt.Sprintf("%s-%d", round, n.Add(1))
				_, err := client.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
				switch {
				case err == nil:
					l.mu.Lock()
					l.acked[name] = true
					l.mu.Unlock()
				case apierrors.IsAlreadyExists(err):
					t.Errorf("%s: created twice: %v", name, err)
				}
			}
		})
	}
	t.Cleanup(cancel)
	return l
}

func (l *load) finish() map[string]bool {
	l.stop()
	l.done.Wait()
	return l.acked
}

func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acked)
}

// The registry is the actor that orders all API writes, not an image registry. When it crashes, no acknowledged
// write may be lost or applied twice, and an open watch must see each write once.
func TestTheRegistryFailsUnderLoad(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	client := h.Client()
	list, err := client.CoreV1().ConfigMaps("default").List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	w, err := client.CoreV1().ConfigMaps("default").Watch(t.Context(), metav1.ListOptions{ResourceVersion: list.ResourceVersion})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	var mu sync.Mutex
	seen := map[string]int{}
	go func() {
		for e := range w.ResultChan() {
			if m, ok := e.Object.(*corev1.ConfigMap); ok {
				mu.Lock()
				seen[m.Name]++
				mu.Unlock()
			}
		}
	}()
	l := startLoad(t, client, 8, "load")
	for range 2 {
		n := e2e.Actors(t, h)["control/registry"].Restarts
		lab.Eventually(t, e2e.Timeout, "writes are in flight", func() error {
			if l.count() < 20*int(n+1) {
				return fmt.Errorf("%d writes", l.count())
			}
			return nil
		})
		h.Troupe("actors", "restart", "control/registry")
		lab.Eventually(t, e2e.Timeout, "the registry runs again", func() error {
			if a := e2e.Actors(t, h)["control/registry"]; a.Restarts != n+1 || a.State != "Running" {
				return fmt.Errorf("%+v", a)
			}
			return nil
		})
	}
	more := l.count()
	lab.Eventually(t, e2e.Timeout, "writes continue", func() error {
		if l.count() < more+20 {
			return fmt.Errorf("%d writes", l.count())
		}
		return nil
	})
	acked := l.finish()
	all, err := client.CoreV1().ConfigMaps("default").List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	stored := map[string]bool{}
	for _, m := range all.Items {
		stored[m.Name] = true
	}
	for name := range acked {
		if !stored[name] {
			t.Errorf("%s was acknowledged and is not there", name)
		}
	}
	lab.Eventually(t, e2e.Timeout, "the watcher sees every write once", func() error {
		mu.Lock()
		defer mu.Unlock()
		for name := range stored {
			if strings.HasPrefix(name, "load-") && seen[name] != 1 {
				return fmt.Errorf("%s seen %d times", name, seen[name])
			}
		}
		return nil
	})
}

// In each round, eight callers write until the agent is killed at a random point. No acknowledged write may be lost.
func TestTheAgentIsKilledUnderWrites(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	acked := map[string]bool{}
	for round := range 10 {
		client := h.Client()
		l := startLoad(t, client, 8, fmt.Sprintf("r%d", round))
		killAfter := 1 + rand.IntN(400)
		lab.Eventually(t, e2e.Timeout, "writes are in flight", func() error {
			if l.count() < killAfter {
				return fmt.Errorf("%d writes", l.count())
			}
			return nil
		})
		h.Kill()
		maps.Copy(acked, l.finish())
		h.Up()
	}
	all, err := h.Client().CoreV1().ConfigMaps("default").List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	stored := map[string]bool{}
	for _, m := range all.Items {
		stored[m.Name] = true
	}
	for name := range acked {
		if !stored[name] {
			t.Errorf("%s was acknowledged and is not there", name)
		}
	}
	t.Logf("%d writes acknowledged, %d stored, over 10 kills", len(acked), len(stored))
}

// The agent is killed repeatedly. Writers retry only the writes that are known to have failed. Each
// write is applied once, and a cache sees it once. No outcome stays unknown, because the SDK repeats a write
// whose response was lost, with the same idempotency key.
func TestTheAgentIsKilledUnderTheSDK(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	client := e2e.DialSDK(t, h)
	counters := sdk.For[*corev1.ConfigMap](client).Namespace("default")
	cache := sdk.NewCache(counters, sdk.CacheOptions[*corev1.ConfigMap]{LabelSelector: "counts"})
	seen := map[string]int{} // written by the cache's goroutine alone
	var done atomic.Int64    // increments seen
	cache.OnChange(func(c sdk.Change[*corev1.ConfigMap]) {
		name := c.Object().Name
		n, err := strconv.Atoi(c.Object().Data["n"])
		if last, ok := seen[name]; err != nil || ok && n != last+1 || !ok && n != 0 {
			t.Errorf("%s of %s: counter %d after %d, want consecutive values from 0", c.Type, name, n, last)
		}
		seen[name] = n
		if n > 0 {
			done.Add(1)
		}
	})
	lab.Follow(t, e2e.Timeout, cache)

	const writers = 4
	var stop atomic.Bool
	var all sync.WaitGroup
	var acked atomic.Int64
	for w := range writers {
		all.Go(func() {
			name := fmt.Sprintf("counter-%d", w)
			now, err := counters.Create(t.Context(), &corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"counts": "yes"}}, Data: map[string]string{"n": "0"},
			}, metav1.CreateOptions{})
			if err != nil {
				t.Errorf("create %s: %v", name, err)
				return
			}
			for n := 1; !stop.Load(); {
				now.Data["n"] = strconv.Itoa(n)
				written, err := counters.Update(t.Context(), now, metav1.UpdateOptions{})
				switch {
				case err == nil:
					now, n = written, n+1
					acked.Add(1)
				case errors.Is(err, sdk.ErrNoAgent), errors.Is(err, sdk.ErrUnavailable), errors.Is(err, sdk.ErrTooManyRequests):
				default:
					t.Errorf("update %s to %d: %v", name, n, err)
					return
				}
			}
		})
	}
	for round := range 5 {
		before := acked.Load()
		lab.Eventually(t, e2e.Timeout, fmt.Sprintf("round %d: the writers make progress", round), func() error {
			if got := acked.Load() - before; got < 50 {
				return fmt.Errorf("%d writes", got)
			}
			return nil
		})
		h.Kill()
		h.Up()
	}
	stop.Store(true)
	all.Wait()
	lab.Eventually(t, e2e.Timeout, "the cache has seen all", func() error {
		if got := done.Load(); got != acked.Load() {
			return fmt.Errorf("%d of %d", got, acked.Load())
		}
		return nil
	})
	t.Logf("%d writes over 5 kills, each done and seen once", acked.Load())
}
