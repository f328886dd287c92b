package sdk_test

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/sdk"
)

// lossyProxy connects a client to an agent, and can drop the agent's responses.
type lossyProxy struct {
	listener net.Listener
	agent    string

	mu       sync.Mutex
	dropping bool
	conns    []net.Conn
}

func startLossyProxy(t *testing.T, s *apiservertest.Server) *lossyProxy {
	t.Helper()
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "w"))
	if err != nil {
		t.Fatal(err)
	}
	w := &lossyProxy{listener: l, agent: s.Socket}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return // closed
			}
			agent, err := net.Dial("unix", w.agent)
			if err != nil {
				client.Close()
				continue
			}
			w.mu.Lock()
			w.conns = append(w.conns, client, agent)
			w.mu.Unlock()
			all.Go(func() { w.forward(agent, client, false) })
			all.Go(func() { w.forward(client, agent, true) })
		}
	})
	t.Cleanup(func() {
		l.Close()
		w.closeConnections()
		all.Wait()
	})
	return w
}

func (w *lossyProxy) forward(to, from net.Conn, isResponse bool) {
	defer to.Close()
	defer from.Close()
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		w.mu.Lock()
		lost := w.dropping && isResponse
		w.mu.Unlock()
		if lost {
			continue
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}

// dropResponses sets whether the agent's responses are dropped.
func (w *lossyProxy) dropResponses(yes bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dropping = yes
}

// closeConnections breaks all connections.
func (w *lossyProxy) closeConnections() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.conns {
		c.Close()
	}
	w.conns = nil
}

// awaitStored waits until the journal's copy of a ConfigMap satisfies the predicate.
func awaitStored(t *testing.T, s *apiservertest.Server, name string, done func(*corev1.ConfigMap) bool) *corev1.ConfigMap {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	var m *corev1.ConfigMap
	err := s.Journal.Hub().Until(ctx, func(state *journal.State) bool {
		m = nil
		if r, ok := state.Get(api.Key{Resource: "configmaps", Namespace: "default", Name: name}); ok {
			o, err := r.Object()
			if err != nil {
				t.Fatal(err)
			}
			m = o.(*corev1.ConfigMap)
		}
		return done(m)
	}, "configmaps")
	if err != nil {
		t.Fatalf("%s is not written: %v", name, err)
	}
	return m
}

// Each write is stored, but its connection breaks before the response arrives. The SDK's retry must return the first
// result. Each of these writes would fail if it were applied again.
func TestAWriteWhoseResponseIsLostIsAppliedOnce(t *testing.T) {
	t.Parallel()
	s, _ := start(t)
	w := startLossyProxy(t, s)
	maps := sdk.For[*corev1.ConfigMap](dial(t, w.listener.Addr().String())).Namespace("default")
	exists := func(m *corev1.ConfigMap) bool { return m != nil }
	gone := func(m *corev1.ConfigMap) bool { return m == nil }
	var current *corev1.ConfigMap
	for _, step := range []struct {
		what string
		do   func() (*corev1.ConfigMap, error)
		done func(*corev1.ConfigMap) bool
	}{
		{"create", func() (*corev1.ConfigMap, error) {
			return maps.Create(t.Context(), configMap("a"), metav1.CreateOptions{})
		}, exists},
		{"update", func() (*corev1.ConfigMap, error) {
			changed := current.DeepCopy()
			changed.Data["a"] = "2"
			return maps.Update(t.Context(), changed, metav1.UpdateOptions{})
		}, func(m *corev1.ConfigMap) bool { return m.Data["a"] == "2" }},
		{"patch", func() (*corev1.ConfigMap, error) {
			return maps.Patch(t.Context(), "a", "application/json-patch+json", []byte(`[{"op":"test","path":"/data/a","value":"2"},{"op":"replace","path":"/data/a","value":"3"}]`), metav1.PatchOptions{})
		}, func(m *corev1.ConfigMap) bool { return m.Data["a"] == "3" }},
		{"delete", func() (*corev1.ConfigMap, error) { return nil, maps.Delete(t.Context(), "a", metav1.DeleteOptions{}) }, gone},
	} {
		if _, err := maps.List(t.Context(), metav1.ListOptions{}); err != nil { // it is connected
			t.Fatal(err)
		}
		w.dropResponses(true)
		result := make(chan error, 1)
		var got *corev1.ConfigMap
		go func() {
			var err error
			got, err = step.do()
			result <- err
		}()
		inJournal := awaitStored(t, s, "a", step.done)
		w.dropResponses(false)
		w.closeConnections()
		if err := <-result; err != nil {
			t.Fatalf("%s: %v", step.what, err)
		}
		if got != nil && got.ResourceVersion != inJournal.ResourceVersion {
			t.Errorf("%s: stored version %s, but returned %s", step.what, inJournal.ResourceVersion, got.ResourceVersion)
		}
		current = got
	}
}

// If the caller gives up before a retry succeeds, the error names the idempotency key with which to repeat the call.
func TestAnOutcomeThatStaysUnknown(t *testing.T) {
	t.Parallel()
	s, _ := start(t)
	w := startLossyProxy(t, s)
	maps := sdk.For[*corev1.ConfigMap](dial(t, w.listener.Addr().String())).Namespace("default")
	if _, err := maps.List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
	w.dropResponses(true)
	ctx, cancel := context.WithCancel(sdk.WithID(t.Context(), "mine"))
	defer cancel()
	result := make(chan error, 1)
	go func() {
		_, err := maps.Create(ctx, configMap("a"), metav1.CreateOptions{})
		result <- err
	}()
	m := awaitStored(t, s, "a", func(m *corev1.ConfigMap) bool { return m != nil })
	w.closeConnections()
	cancel()
	err := <-result
	if !errors.Is(err, sdk.ErrOutcomeUnknown) || !strings.Contains(err.Error(), `create ConfigMap default/a`) || !strings.Contains(err.Error(), `idempotency key "mine"`) {
		t.Fatalf("got %v, want ErrOutcomeUnknown with the operation and its key", err)
	}
	w.dropResponses(false)
	again, err := maps.Create(sdk.WithID(t.Context(), "mine"), configMap("a"), metav1.CreateOptions{})
	if err != nil || again.UID != m.UID {
		t.Errorf("a retry with the key did not return the stored object (error: %v)", err)
	}
}
