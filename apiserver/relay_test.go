package apiserver

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/listener"
)

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// An address can pass to another node, so the relay tells the transport which node's certificate to require.
func TestAStreamIsRelayedOnlyToThePodsNode(t *testing.T) {
	t.Parallel()
	requiredNode := ""
	s := &Relay{
		Node: "n1", Log: slog.New(slog.DiscardHandler), Address: func(string) (string, error) { return "10.0.0.2:7420", nil },
		Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
			requiredNode = listener.Wanted(r.Context())
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		}),
	}
	s.ServeExec(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil), &corev1.Pod{Spec: corev1.PodSpec{NodeName: "n2"}}, nil)
	if requiredNode != "n2" {
		t.Errorf("the transport requires the node %q, want n2", requiredNode)
	}
}
