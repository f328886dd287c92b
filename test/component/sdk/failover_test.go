package sdk_test

import (
	"errors"
	"iter"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/lab"
)

// A replica (replicas_test.go) is a further API server on the datastore of s, and configMapsAt returns a new client
// that tries the given replicas in order. A leaderless replica responds with 503. An event reads "TYPE name=value", and
// a new ConfigMap has the value 1. lab.Follow runs a cache, and returns once it has synced.

func errorOf[T any](_ T, err error) error { return err }

func firstError[T any](events iter.Seq2[T, error]) error {
	for _, err := range events {
		return err
	}
	return errors.New("the iteration was empty")
}

// Clients know two API servers, and the first fails. Calls must succeed on the second, whether or not the client was
// already connected, and no create may be applied twice. The watch and the cache must move without a gap or a repeat.
func TestFailover(t *testing.T) {
	t.Parallel()
	for fault, inject := range map[string]func(*replica){
		"stopped":        (*replica).stop,
		"responses lost": func(r *replica) { r.dropsResponses.Store(true) },
		"leaderless":     func(r *replica) { r.leaderless.Store(true) },
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			ctx, all := t.Context(), metav1.ListOptions{}
			s, _ := start(t)
			s.Must(configMap("a"))
			first, second := startReplica(t, s), startReplica(t, s)
			cache := sdk.NewCache(configMapsAt(t, first, second), sdk.CacheOptions[*corev1.ConfigMap]{FieldSelector: "metadata.name=a"})
			changes := recordChanges(cache)
			lab.Follow(t, testTimeout, cache)
			pull, stop := iter.Pull2(configMapsAt(t, first, second).Watch(ctx, metav1.ListOptions{FieldSelector: "metadata.name=a"}))
			defer stop()
			expectEvents(t, pull, "ADDED a=1")

			type client = sdk.Objects[*corev1.ConfigMap]
			generated := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "new-"}}
			calls := map[string]func(client) error{
				"Get":    func(c client) error { return errorOf(c.Get(ctx, "a", metav1.GetOptions{})) },
				"List":   func(c client) error { return errorOf(c.List(ctx, all)) },
				"Watch":  func(c client) error { return firstError(c.Watch(ctx, all)) },
				"Create": func(c client) error { return errorOf(c.Create(ctx, generated, metav1.CreateOptions{})) },
				"DeleteCollection": func(c client) error {
					return c.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "unused"})
				},
			}
			connected := map[string]client{}
			for name := range calls {
				connected[name] = configMapsAt(t, first, second)
				must.Get(connected[name].Get(ctx, "a", metav1.GetOptions{}))(t)
			}

			inject(first)
			var running sync.WaitGroup
			for name, call := range calls {
				for state, c := range map[string]client{"connected": connected[name], "new": configMapsAt(t, first, second)} {
					running.Go(func() {
						if err := call(c); err != nil {
							t.Errorf("%s with a %s client: %v", name, state, err)
						}
					})
				}
			}
			running.Wait()
			// Besides a, the datastore must hold one object from the connected client and one from the new client.
			if n := len(s.Journal.Hub().List("configmaps", "default")) - 1; n != 2 {
				t.Errorf("two calls created %d objects", n)
			}
			// The watch and the cache have one gRPC stream each, and both must move to the second server.
			first.waitForStreams(t, 0)
			setValue(t, configMapsAt(t, second), "a", "2")
			expectEvents(t, pull, "MODIFIED a=2")
			changes.expect(t, "ADDED a=1", "MODIFIED a=2")
			second.waitForStreams(t, 2)
		})
	}
}

func TestFailoverWaitsForASlowHandshake(t *testing.T) {
	t.Parallel()
	s, _ := start(t)
	first, second := startReplica(t, s), startReplica(t, s)
	first.leaderless.Store(true)
	second.slowHandshake.Store(true)
	must.Get(configMapsAt(t, first, second).List(t.Context(), metav1.ListOptions{}))(t)
}

func TestErrorsWhenNoServerCanServe(t *testing.T) {
	t.Parallel()
	s, _ := start(t)
	first, second := startReplica(t, s), startReplica(t, s)
	create := func() error {
		return errorOf(configMapsAt(t, first, second).Create(t.Context(), configMap("a"), metav1.CreateOptions{}))
	}
	first.leaderless.Store(true)
	second.stop()
	if err := create(); !errors.Is(err, sdk.ErrUnavailable) || errors.Is(err, sdk.ErrOutcomeUnknown) {
		t.Errorf("without quorum: got %v, want ErrUnavailable", err)
	}
	first.stop()
	if err := create(); !errors.Is(err, sdk.ErrNoAgent) || errors.Is(err, sdk.ErrOutcomeUnknown) || strings.Count(err.Error(), "refused") != 2 {
		t.Errorf("without servers: got %v, want ErrNoAgent with both causes", err)
	}
}

// A server without a leader is stale, so it ends its clients' watches and they can try another. Its in-process clients
// have no other server.
func TestAnIsolatedServerEndsOnlyExternalWatches(t *testing.T) {
	t.Parallel()
	s, _ := start(t)
	r := startReplica(t, s)
	from := metav1.ListOptions{ResourceVersion: s.Must(configMap("a")).GetResourceVersion(), TimeoutSeconds: new(int64(testTimeout.Seconds()))}
	open := func(c *rest.Config) (watch.Interface, error) {
		return kubernetes.NewForConfigOrDie(c).CoreV1().ConfigMaps("default").Watch(t.Context(), from)
	}
	remote := &rest.Config{Host: r.URL, Transport: r.Client().Transport}
	external := must.Get(open(remote))(t)
	defer external.Stop()
	internal := must.Get(open(loopback.Config(r.api.Handles, clusterAdmin, "test")))(t)
	defer internal.Stop()
	cache := sdk.NewCache(configMapsAt(t, r), sdk.CacheOptions[*corev1.ConfigMap]{})
	changes := recordChanges(cache)
	lab.Follow(t, testTimeout, cache)

	r.leaderless.Store(true)
	if e := <-external.ResultChan(); e.Type != watch.Error || !apierrors.IsServiceUnavailable(apierrors.FromObject(e.Object)) {
		t.Fatalf("REST watch: got %v, want status 503", e)
	}
	if _, err := open(remote); !apierrors.IsServiceUnavailable(err) {
		t.Errorf("new REST watch: got %v, want status 503", err)
	}
	lab.Eventually(t, testTimeout, "the cache reports that it is stale", func() error {
		if !errors.Is(cache.Err(), sdk.ErrUnavailable) {
			return errors.Join(errors.New("want ErrUnavailable"), cache.Err())
		}
		return nil
	})

	r.leaderless.Store(false)
	s.Must(configMap("b"))
	if e := <-internal.ResultChan(); e.Type != watch.Added {
		t.Errorf("in-process watch: got %v, want the new object", e)
	}
	changes.expect(t, "ADDED a=1", "ADDED b=1")
}
