package sdk_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/lab"
)

// start (objects_test.go) runs an API server without controllers. s.Must stores an object, and s.Down and s.Up kill and
// restart the server without losing data. configMap(name) is in the namespace default and has the value 1, which
// setValue changes. lab.Follow runs a cache, and returns once it has synced.

// changeRecorder records the changes that a cache delivers.
type changeRecorder struct {
	mu       sync.Mutex
	received []string
	more     chan struct{}
}

// recordChanges records each change as "TYPE name=value", with the value of the key "a".
func recordChanges(c *sdk.Cache[*corev1.ConfigMap]) *changeRecorder {
	e := &changeRecorder{more: make(chan struct{}, 1)}
	c.OnChange(func(change sdk.Change[*corev1.ConfigMap]) {
		e.mu.Lock()
		o := change.Object()
		e.received = append(e.received, fmt.Sprintf("%s %s=%s", change.Type, o.Name, o.Data["a"]))
		e.mu.Unlock()
		select {
		case e.more <- struct{}{}:
		default:
		}
	})
	return e
}

// until waits for at least n changes, and returns all of them.
func (e *changeRecorder) until(t *testing.T, n int) []string {
	t.Helper()
	for deadline := time.After(testTimeout); ; {
		e.mu.Lock()
		received := slices.Clone(e.received)
		e.mu.Unlock()
		if len(received) >= n {
			return received
		}
		select {
		case <-e.more:
		case <-deadline:
			t.Fatalf("timed out after the changes %q", received)
		}
	}
}

func (e *changeRecorder) expect(t *testing.T, want ...string) {
	t.Helper()
	if received := e.until(t, len(want)); !slices.Equal(received, want) {
		t.Fatalf("got %q, want %q", received, want)
	}
}

func TestACacheMirrorsTheObjects(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	maps := sdk.For[*corev1.ConfigMap](c)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "other"}})
	for i, name := range []string{"x", "y", "z"} {
		m := configMap(name)
		m.Labels = map[string]string{"odd": fmt.Sprint(i%2 == 1), "name": name}
		s.Must(m)
	}
	far := configMap("far")
	far.Namespace, far.Labels = "other", map[string]string{"odd": "true"}
	s.Must(far)
	cache := sdk.NewCache(maps, sdk.CacheOptions[*corev1.ConfigMap]{Indexes: map[string]func(*corev1.ConfigMap) []string{
		"value": func(m *corev1.ConfigMap) []string { return []string{m.Data["a"]} },
	}})
	if _, ok := cache.Get("default", "x"); ok || cache.Version() != "" {
		t.Error("the cache has content before Run")
	}
	early := recordChanges(cache)
	lab.Follow(t, testTimeout, cache)
	early.expect(t, "ADDED x=1", "ADDED y=1", "ADDED z=1", "ADDED far=1")
	if m, ok := cache.Get("default", "x"); !ok || m.Data["a"] != "1" || cache.Err() != nil {
		t.Errorf("Get returned %v, want x with the value 1", m)
	}
	setValue(t, maps.Namespace("default"), "x", "2")
	late := recordChanges(cache)
	early.until(t, 5)
	if received := late.until(t, 4); !slices.Contains(received, "ADDED y=1") {
		t.Errorf("a handler that was added later got %q, want the existing objects", received)
	}
	for what, got := range map[string][]*corev1.ConfigMap{
		"[x y z far]": cache.List("", labels.Everything()),
		"[x y z]":     cache.List("default", labels.Everything()),
		"[y far]":     cache.List("", selector(t, "odd=true")),
		"[y]":         cache.List("default", selector(t, "odd in (true)")),
		"[x z]":       cache.List("default", selector(t, "name,odd!=true")),
		"[]":          cache.List("nowhere", labels.Everything()),
	} {
		names := []string{}
		for _, m := range got {
			names = append(names, m.Name)
		}
		if fmt.Sprint(names) != what {
			t.Errorf("found %v, want %s", names, what)
		}
	}
	if found := cache.ByIndex("value", "2"); len(found) != 1 || found[0].Name != "x" {
		t.Errorf("by value: %v", found)
	}
	if found := cache.ByIndex("value", "1"); len(found) != 3 {
		t.Errorf("by value: %v", found)
	}
	if err := cache.Run(t.Context()); err == nil {
		t.Error("a second Run succeeded")
	}
}

func selector(t *testing.T, s string) labels.Selector {
	t.Helper()
	return must.Get(labels.Parse(s))(t)
}

func TestACacheOutlivesItsAgentWithoutAGap(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	s.Must(configMap("x"))
	s.Must(configMap("y"))
	cache := sdk.NewCache(maps, sdk.CacheOptions[*corev1.ConfigMap]{})
	e := recordChanges(cache)
	lab.Follow(t, testTimeout, cache)
	want := []string{"ADDED x=1", "ADDED y=1"}
	for turn := range 5 {
		s.Down()
		if m, ok := cache.Get("default", "x"); !ok || m == nil {
			t.Error("the cache lost an object while the agent was down")
		}
		s.Up()
		awaitReconnect(t, maps)
		value := fmt.Sprint(turn + 2)
		setValue(t, maps, "x", value)
		want = append(want, "MODIFIED x="+value)
		e.expect(t, want...)
	}
	s.Must(configMap("z"))
	if err := maps.Delete(t.Context(), "y", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	e.expect(t, append(want, "ADDED z=1", "DELETED y=1")...)
	if cache.Err() != nil || cache.Version() == "" {
		t.Errorf("version %q, error %v; want a version and no error", cache.Version(), cache.Err())
	}
}

// While the cache is disconnected, the server gets more changes than the 10,000 that it retains. The cache must list
// again and report only the differences. A re-created object is a deletion and an addition. The list is sorted by name,
// and objects that it lacks are deleted last.
func TestACacheRelistsAfterItsVersionExpires(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	for _, name := range []string{"changed", "gone", "other", "same"} {
		s.Must(configMap(name))
	}
	cache := sdk.NewCache(maps, sdk.CacheOptions[*corev1.ConfigMap]{FieldSelector: "metadata.name!=churn"})
	e := recordChanges(cache)
	lab.Follow(t, testTimeout, cache)
	e.until(t, 4)
	socket := s.Socket
	s.Socket += "2" // only the cache cannot reach the agent
	s.Down()
	s.Up()
	writer := sdk.For[*corev1.ConfigMap](dial(t, s.Socket)).Namespace("default")
	setValue(t, writer, "changed", "2")
	for _, name := range []string{"gone", "other"} {
		if err := writer.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	s.Must(configMap("other"))
	s.Must(configMap("new"))
	s.Churn(configMap("churn"), 10_100)
	s.Listen("unix", socket)
	e.expect(t, "ADDED changed=1", "ADDED gone=1", "ADDED other=1", "ADDED same=1",
		"MODIFIED changed=2", "ADDED new=1", "DELETED other=1", "ADDED other=1", "DELETED gone=1")
	setValue(t, writer, "same", "3")
	if received := e.until(t, 10); received[9] != "MODIFIED same=3" {
		t.Errorf("got %q, want MODIFIED same=3 last", received)
	}
}

func TestACacheStopsOnAPermanentError(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	cache := sdk.NewCache(sdk.For[*corev1.Pod](c), sdk.CacheOptions[*corev1.Pod]{FieldSelector: "spec.nonsense=1"})
	if err := cache.Run(t.Context()); !errors.Is(err, sdk.ErrBadRequest) {
		t.Errorf("Run = %v, want ErrBadRequest", err)
	}
	if err := cache.WaitSynced(t.Context()); !errors.Is(err, sdk.ErrBadRequest) {
		t.Errorf("WaitSynced = %v, want ErrBadRequest", err)
	}
}

func TestACacheWaitsForAnAgent(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	s.Down()
	cache := sdk.NewCache(sdk.For[*corev1.ConfigMap](c), sdk.CacheOptions[*corev1.ConfigMap]{})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- cache.Run(ctx) }()
	lab.Eventually(t, testTimeout, "the cache reports ErrNoAgent", func() error {
		if err := cache.Err(); !errors.Is(err, sdk.ErrNoAgent) {
			return fmt.Errorf("got %w", err)
		}
		return nil
	})
	s.Up()
	if err := cache.WaitSynced(ctx); err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("Run = %v, want context.Canceled", err)
	}
}
