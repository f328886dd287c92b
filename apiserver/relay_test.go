package apiserver

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/storage"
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

// versionLogs is a [Streams] whose log is the pod's resourceVersion.
type versionLogs struct{ Streams }

func (versionLogs) ServeLog(w http.ResponseWriter, _ *http.Request, pod *corev1.Pod, _ *corev1.PodLogOptions) {
	fmt.Fprintf(w, `"resourceVersion":%q`, pod.ResourceVersion)
}

// laggingWorker returns the API of a node whose replica has version 1 of pod, and receives version 2 after lag.
func laggingWorker(t *testing.T, pod corev1.Pod, lag time.Duration) http.Handler {
	replica := model.New(model.Options{Decode: api.Decode})
	deliver := func(version string) {
		pod.ResourceVersion = version
		must.Succeed(t, replica.Propose(t.Context(), journal.Entry{
			Epoch:   journal.Epoch{Incarnation: replica.Hub().Snapshot().Incarnation(), Term: 1},
			Base:    replica.Hub().Snapshot().Seq(),
			Changes: []journal.Change{{Key: journal.Key[*corev1.Pod](pod.Namespace, pod.Name), Value: must.Get(api.Encode(&pod))(t)}},
		}))
	}
	deliver("1")
	delivery := time.AfterFunc(lag, func() { deliver("2") })
	t.Cleanup(func() { delivery.Stop() })
	store := storage.New(storage.Config{Hub: replica.Hub(), Verify: func(context.Context) error { return nil }})
	worker := must.Get(New(Config{Store: store, Streams: versionLogs{}, Log: slog.New(slog.DiscardHandler)}))(t)
	t.Cleanup(worker.Close)
	return worker.Handler(nil)
}

// "kubectl logs" can follow "kubectl wait" before the pod's node has received the status that it wrote itself.
func TestARelayedStreamWaitsForTheClientsVersionOfThePod(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, subresource string
		lag, wantWait     time.Duration
		wantVersion       string
	}{
		{"the replica catches up", "log", time.Second, time.Second, "2"},
		{"the replica stays behind", "log", time.Hour, podVersionWait, "1"},
		{"the request is no stream", "status", time.Second, 0, "1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				pod := &corev1.Pod{
					ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", ResourceVersion: "2"},
					Spec:       corev1.PodSpec{NodeName: "n2", Containers: []corev1.Container{{Name: "app"}}},
				}
				worker := laggingWorker(t, *pod, c.lag)
				server := &Relay{
					Node: "n1", Log: slog.New(slog.DiscardHandler), Address: func(string) (string, error) { return "10.0.0.2:7420", nil },
					Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
						w := httptest.NewRecorder()
						worker.ServeHTTP(w, r)
						return w.Result(), nil
					}),
				}
				response, began := httptest.NewRecorder(), time.Now()
				server.ServeLog(response, httptest.NewRequest(http.MethodGet, "/api/v1/namespaces/default/pods/web/"+c.subresource, nil), pod, nil)
				want := fmt.Sprintf(`"resourceVersion":%q`, c.wantVersion)
				if waited := time.Since(began); waited != c.wantWait || !strings.Contains(response.Body.String(), want) {
					t.Errorf("got %s after %s, want %s after %s", response.Body, waited, want, c.wantWait)
				}
			})
		})
	}
}
