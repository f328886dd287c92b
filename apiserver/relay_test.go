package apiserver

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/internal/must"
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

// "kubectl logs" can follow "kubectl wait" before the pod's node has received the status that it wrote itself.
func TestARelayedStreamWaitsForTheClientsVersionOfThePod(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, subresource string
		lag, wantWait     time.Duration
		wantVersion       uint64
	}{
		{"the replica catches up", "log", time.Second, time.Second, 1},
		{"the replica stays behind", "log", time.Hour, podVersionWait, 0},
		{"the request is no stream", "status", time.Second, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				replica := model.New(model.Options{Decode: api.Decode})
				delivery := time.AfterFunc(c.lag, func() {
					must.Succeed(t, replica.Propose(t.Context(), journal.Entry{
						Epoch:   journal.Epoch{Incarnation: replica.Hub().Snapshot().Incarnation(), Term: 1},
						Changes: []journal.Change{{Key: api.Key{Resource: "pods", Namespace: "default", Name: "web"}, Value: []byte{1}}},
					}))
				})
				defer delivery.Stop()
				var servedVersion uint64
				worker := withRelayedPod(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { servedVersion = replica.Hub().Seq() }), replica.Hub())
				server := &Relay{
					Node: "n1", Log: slog.New(slog.DiscardHandler), Address: func(string) (string, error) { return "10.0.0.2:7420", nil },
					Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
						w := httptest.NewRecorder()
						info := &request.RequestInfo{IsResourceRequest: true, Verb: "get", Resource: "pods", Subresource: c.subresource}
						worker.ServeHTTP(w, r.WithContext(request.WithRequestInfo(r.Context(), info)))
						return w.Result(), nil
					}),
				}
				pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{ResourceVersion: "1"}, Spec: corev1.PodSpec{NodeName: "n2"}}
				began := time.Now()
				server.ServeLog(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil), pod, nil)
				if waited := time.Since(began); waited != c.wantWait || servedVersion != c.wantVersion {
					t.Errorf("the node served version %d after %s, want version %d after %s", servedVersion, waited, c.wantVersion, c.wantWait)
				}
			})
		})
	}
}
