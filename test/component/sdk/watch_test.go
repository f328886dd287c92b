package sdk_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
)

// start (objects_test.go) runs an API server, which s.Down and s.Up restart without losing data. configMap(name) has
// the value 1. s.Must stores it, and s.Churn also updates it n times, with the update's number under the key "turn".

const testTimeout = 3 * time.Minute

// nextEvent pulls the next event as "ADDED name=value".
func nextEvent(t *testing.T, pull func() (sdk.Event[*corev1.ConfigMap], error, bool)) string {
	t.Helper()
	e, err, ok := pull()
	switch {
	case !ok:
		return "end"
	case err != nil:
		return err.Error()
	}
	return fmt.Sprintf("%s %s=%s", e.Type, e.Object.Name, e.Object.Data["a"])
}

func expectEvents(t *testing.T, pull func() (sdk.Event[*corev1.ConfigMap], error, bool), want ...string) {
	t.Helper()
	for _, w := range want {
		if got := nextEvent(t, pull); got != w {
			t.Fatalf("saw %q, want %q", got, w)
		}
	}
}

// setValue changes the key "a" of a ConfigMap, whose value the events show.
func setValue(t testing.TB, maps sdk.Objects[*corev1.ConfigMap], name, value string) *corev1.ConfigMap {
	t.Helper()
	return must.Get(maps.Modify(t.Context(), name, func(m *corev1.ConfigMap) error { m.Data["a"] = value; return nil }))(t)
}

// awaitReconnect returns once a client has noticed its agent's restart. Until then, a call can use the old connection and fail.
func awaitReconnect(t testing.TB, maps sdk.Objects[*corev1.ConfigMap]) {
	t.Helper()
	must.Eventually(t, testTimeout, "the client has reconnected", func() bool {
		_, err := maps.List(t.Context(), metav1.ListOptions{})
		return err == nil
	})
}

func TestWatchSendsInitialObjectsThenChanges(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	s.Must(configMap("x"))
	s.Must(configMap("y"))
	pull, stop := iter.Pull2(maps.Watch(ctx, metav1.ListOptions{}))
	defer stop()
	expectEvents(t, pull, "ADDED x=1", "ADDED y=1")
	setValue(t, maps, "x", "2")
	expectEvents(t, pull, "MODIFIED x=2")

	// The watch resumes after a restart of the agent.
	s.Down()
	s.Up()
	awaitReconnect(t, maps)
	setValue(t, maps, "y", "3")
	if err := maps.Delete(ctx, "x", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	expectEvents(t, pull, "MODIFIED y=3", "DELETED x=2")
	cancel()
	if got := nextEvent(t, pull); got != context.Canceled.Error() {
		t.Errorf("after the end: %s", got)
	}
	if got := nextEvent(t, pull); got != "end" {
		t.Errorf("after the error: %s", got)
	}
}

func TestWatchFromAVersionWithSelectors(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	s.Must(configMap("x"))
	at := must.Get(maps.List(ctx, metav1.ListOptions{}))(t).Version
	label := func(name, value string) {
		must.Get(maps.Modify(ctx, name, func(m *corev1.ConfigMap) error {
			m.Labels = map[string]string{"l": value}
			return nil
		}))(t)
	}
	s.Must(configMap("y"))
	label("x", "in")
	label("x", "out")
	pull, stop := iter.Pull2(maps.Watch(ctx, metav1.ListOptions{ResourceVersion: at, LabelSelector: "l=in"}))
	defer stop()
	expectEvents(t, pull, "ADDED x=1", "DELETED x=1")
	fields, done := iter.Pull2(maps.Watch(ctx, metav1.ListOptions{ResourceVersion: at, FieldSelector: "metadata.name=y"}))
	defer done()
	expectEvents(t, fields, "ADDED y=1")
}

// The server retains 10,000 changes. An older version, or one that it has never reached, gives ErrGone exactly once.
func TestAWatchFromTooFarBackIsGone(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	m := s.Must(configMap("x"))
	s.Churn(configMap("y"), 10_100)
	for name, version := range map[string]string{"compacted": m.GetResourceVersion(), "of another journal": "999999999"} {
		seen := 0
		for e, err := range maps.Watch(t.Context(), metav1.ListOptions{ResourceVersion: version}) {
			if seen++; !errors.Is(err, sdk.ErrGone) {
				t.Fatalf("%s: got %v, %v; want ErrGone", name, e, err)
			}
		}
		if seen != 1 {
			t.Errorf("%s: got %d errors, want 1", name, seen)
		}
	}
}

func TestInvalidWatch(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	seen := 0
	for e, err := range sdk.For[*corev1.Pod](c).Watch(t.Context(), metav1.ListOptions{FieldSelector: "spec.nonsense=1"}) {
		if seen++; !errors.Is(err, sdk.ErrBadRequest) {
			t.Errorf("got %v, %v; want ErrBadRequest", e, err)
		}
	}
	if seen != 1 {
		t.Errorf("got %d errors, want 1", seen)
	}
}

// The watch has more events than its flow control window of 256.
func TestAWatchExceedsItsWindow(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	const many = 1500
	s.Churn(configMap("x"), many)
	versions := []string{}
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	for e, err := range maps.Watch(ctx, metav1.ListOptions{ResourceVersion: "1", AllowWatchBookmarks: true}) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Type == watch.Bookmark {
			continue
		}
		versions = append(versions, e.Object.ResourceVersion)
		if e.Object.Data["turn"] == fmt.Sprint(many) {
			break
		}
	}
	if len(versions) != many+1 || len(slices.Compact(slices.Clone(versions))) != len(versions) {
		t.Errorf("got %d events, want the creation and each update once", len(versions))
	}
}
