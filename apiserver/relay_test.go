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

func TestAStreamIsRelayedOnlyToThePodsNode(t *testing.T) {
	asked := ""
	s := &Relay{
		Node: "n1", Log: slog.New(slog.DiscardHandler), Address: func(string) (string, error) { return "10.0.0.2:7420", nil },
		Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
			asked = listener.Wanted(r.Context())
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		}),
	}
	s.ServeExec(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil), &corev1.Pod{Spec: corev1.PodSpec{NodeName: "n2"}}, nil)
	if asked != "n2" {
		t.Errorf("%q may answer", asked)
	}
}
