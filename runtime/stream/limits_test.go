package stream

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/internal/usage"
	"github.com/troupe-sh/troupe/runtime/container"
)

// newLab (stream_test.go) serves the pod ns/p, with the UID u1 and the container runningID. Its execs are local
// processes, serveTCP handles its port 80, and port 81 is closed. A Ledger counts usage per namespace, and Charge adds
// to it without checking the limit.

// awaitRelease waits until the lab's namespace holds less than limit.
func awaitRelease(t *testing.T, l *usage.Ledger[string, int], limit int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := l.Acquire(ctx, "ns", 1, usage.Limit[int]{PerOwner: limit}); err != nil {
		t.Fatalf("nothing was released: %v", err)
	}
	l.Release("ns", 1)
}

// An exec keeps running after its client has left, so each namespace has a limit on those. Charge uses up all but one
// for "ns", the namespace of the lab's pod.
func TestDisconnectedExecsCountUntilTheyExit(t *testing.T) {
	l := newLab(t)
	l.streams.disconnectedExecs.Charge("ns", maxDisconnectedExecs-1)
	stdin, keepOpen := io.Pipe()
	defer keepOpen.Close()
	disconnected, cancel := context.WithCancel(t.Context())
	cancel()
	_ = l.streams.exec(disconnected, "ns", runningID, container.ExecSpec{Command: []string{"cat"}, Stdin: stdin})
	for namespace, want := range map[string]bool{"ns": true, "other": false} {
		l.pod.Namespace = namespace
		w := httptest.NewRecorder()
		l.streams.ServeExec(w, httptest.NewRequest("POST", "/", nil), l.pod, &corev1.PodExecOptions{Command: []string{"true"}, Stdout: true})
		if refused := w.Code == http.StatusTooManyRequests; refused != want {
			t.Errorf("namespace %s: status %d, want refused=%t", namespace, w.Code, want)
		}
	}
	keepOpen.Close()
	awaitRelease(t, &l.streams.disconnectedExecs, maxDisconnectedExecs)
}

// The pod closes its side immediately, but the connection counts until the client does too. A refused one (port 81)
// must not stay counted.
func TestForwardedConnectionsCountUntilBothDirectionsEnd(t *testing.T) {
	l := newLab(t)
	l.serveTCP(t, func(net.Conn) error { return nil })
	l.streams.forwarded.Charge("ns", maxForwarded-1)
	client, stream := net.Pipe()
	defer client.Close()
	forward := func(namespace string, port int32) error {
		return forwarder{l.streams, namespace, t.Context()}.PortForward(t.Context(), "p", "u1", port, stream)
	}
	if forward("ns", 81) == nil {
		t.Fatal("connected to a closed port")
	}
	awaitRelease(t, &l.streams.forwarded, maxForwarded)
	if last, excess, other := forward("ns", 80), forward("ns", 80), forward("other", 80); last != nil || excess == nil || other != nil {
		t.Errorf("at the limit: %v; above it: %v; in another namespace: %v; want only the second to fail", last, excess, other)
	}
	client.Close()
	awaitRelease(t, &l.streams.forwarded, maxForwarded)
}
