package images

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// slowSources is a runtime and a cluster whose pulls run until the test finishes them. Change its fields only while
// the actor is idle.
type slowSources struct {
	container.Runtime
	present    container.Image // the result of every lookup; zero: not found
	lookupTime time.Duration
	entry      imagecatalog.Entry // of every name; zero: not a cluster image
	finish     chan struct{}      // ends a pull
	stuck      bool               // pulls ignore cancellation

	mu        sync.Mutex
	started   []string
	cancelled int
}

// runWithSlowSources runs the actor with the requesters "pod" and "user".
func runWithSlowSources(t *testing.T, body func(*actortest.Kit, *slowSources, *state)) {
	t.Helper()
	sources := &slowSources{Runtime: fake.New(fake.Options{})}
	config := Config{Kernel: mailbox.Real(), Log: slog.New(slog.DiscardHandler), Runtime: sources, Cluster: sources}
	var instance *images
	producer := func() actor.Actor {
		instance = New(config)().(*images)
		return instance
	}
	actortest.Run(t, producer, func(k *actortest.Kit) {
		sources.finish = make(chan struct{})
		k.Play("pod", nil)
		k.Play("user", nil)
		k.Start()
		body(k, sources, &instance.state)
	})
}

func findImage(name string, policy corev1.PullPolicy) pod.FindImage {
	return pod.FindImage{Name: name, Policy: policy, Pod: &corev1.Pod{}}
}

// takePulls returns the pulls that have started since the last call, and how many were cancelled.
func (s *slowSources) takePulls() (started string, cancelled int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	started, cancelled = strings.Join(s.started, ", "), s.cancelled
	s.started, s.cancelled = nil, 0
	return started, cancelled
}

func (s *slowSources) Image(context.Context, string) (container.Image, error) {
	time.Sleep(s.lookupTime)
	if s.present.ID == "" {
		return container.Image{}, container.ErrNotFound
	}
	return s.present, nil
}

func (s *slowSources) Resolve(string) imagecatalog.Source { return imagecatalog.Source{Entry: s.entry} }

func (s *slowSources) Protected(context.Context) (map[string]bool, error) { return nil, nil }

func (s *slowSources) Fetch(ctx context.Context, e imagecatalog.Entry, _ *container.Progress) (container.Image, error) {
	return s.pull(ctx, "fetch "+e.Manifest.String())
}

func (s *slowSources) Pull(ctx context.Context, _ string, _ container.Auth, _ *container.Progress) (container.Image, error) {
	return s.pull(ctx, "pull")
}

func (s *slowSources) PullAndRepair(ctx context.Context, _ string, _ container.Auth, _ *container.Progress) (container.Image, error) {
	return s.pull(ctx, "repair")
}

func (s *slowSources) pull(ctx context.Context, kind string) (container.Image, error) {
	s.mu.Lock()
	s.started = append(s.started, kind)
	s.mu.Unlock()
	if s.stuck {
		ctx = context.WithoutCancel(ctx)
	}
	select {
	case <-s.finish:
		return s.present, nil
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		s.cancelled++
		return container.Image{}, ctx.Err()
	}
}
