package sdk_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/lab"
)

// start (objects_test.go) runs an API server, and s.Down kills it. expectEvents (watch_test.go) reads events as "TYPE
// name=value", where a new ConfigMap has the value 1. "end" means that the watch has ended without an error.

func TestCloseEndsWatchesAndCaches(t *testing.T) {
	t.Parallel()
	for _, agentDown := range []bool{false, true} {
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		s, c := start(t)
		s.Must(configMap("a"))
		maps := sdk.For[*corev1.ConfigMap](c)
		cache := sdk.NewCache(maps, sdk.CacheOptions[*corev1.ConfigMap]{})
		pull, stop := iter.Pull2(maps.Watch(ctx, metav1.ListOptions{}))
		defer stop()
		expectEvents(t, pull, "ADDED a=1")
		ended := make(chan error, 2)
		go func() { ended <- cache.Run(ctx) }()
		go func() { _, err, _ := pull(); ended <- err }()
		if err := cache.WaitSynced(ctx); err != nil {
			t.Error(err)
		}
		if agentDown {
			s.Down()
			defer s.Up()
		}
		// On returns a client for another node that shares c's connection, so closing it also closes c.
		c.On("n2").Close()
		for range cap(ended) {
			if err := <-ended; !errors.Is(err, sdk.ErrClosed) {
				t.Errorf("agent down %t: got %v, want ErrClosed", agentDown, err)
			}
		}
	}
}

// The stub server closes the client while it handles the request, so the client cannot know whether it was applied.
func TestCloseEndsAWriteInProgress(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "s")
	c := dial(t, socket)
	stubAgent{create: func(context.Context) error { return c.Close() }}.listen(t, socket)
	_, err := sdk.For[*corev1.ConfigMap](c).Create(t.Context(), configMap("a"), metav1.CreateOptions{})
	if !errors.Is(err, sdk.ErrClosed) || !errors.Is(err, sdk.ErrOutcomeUnknown) {
		t.Errorf("got %v, want ErrClosed and ErrOutcomeUnknown", err)
	}
}

func TestWatchTimeout(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	s, c := start(t)
	s.Must(configMap("a"))
	pull, stop := iter.Pull2(sdk.For[*corev1.ConfigMap](c).Watch(ctx, metav1.ListOptions{TimeoutSeconds: new(int64(15))}))
	defer stop()
	expectEvents(t, pull, "ADDED a=1", "end")

	unreachable := sdk.For[*corev1.ConfigMap](dial(t, filepath.Join(t.TempDir(), "none")))
	err := firstError(unreachable.Watch(ctx, metav1.ListOptions{ResourceVersion: "1", TimeoutSeconds: new(int64(1))}))
	if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
		t.Errorf("without an agent: got %v, want the watch's own timeout", err)
	}
}

// Both consumers stall at their first event until the server has disconnected them. The server sends at most 256 events
// ahead of a consumer, so 300 exceed that window. r is an API server that counts its open streams (replicas_test.go).
func TestSlowConsumersGetEveryEvent(t *testing.T) {
	t.Parallel()
	s, _ := start(t)
	r := startReplica(t, s)
	var want []string
	exceedWindow := func() {
		for range 300 {
			name := fmt.Sprintf("m%03d", len(want))
			s.Must(configMap(name))
			want = append(want, "ADDED "+name+"=1")
		}
	}
	exceedWindow()
	maps := configMapsAt(t, r)
	pull, stop := iter.Pull2(maps.Watch(t.Context(), metav1.ListOptions{}))
	defer stop()
	expectEvents(t, pull, want[0])

	cache := sdk.NewCache(maps, sdk.CacheOptions[*corev1.ConfigMap]{})
	changes := recordChanges(cache)
	stalled, resume := context.WithCancel(t.Context())
	defer resume()
	cache.OnChange(func(sdk.Change[*corev1.ConfigMap]) { <-stalled.Done() })
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = cache.Run(t.Context()) })
	changes.expect(t, want[0])

	exceedWindow()
	r.waitForStreams(t, 0)
	resume()
	expectEvents(t, pull, want[1:]...)
	changes.expect(t, want...)
	lab.Eventually(t, testTimeout, "the cache reports no error", cache.Err)
}
