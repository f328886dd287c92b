package apiservertest_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/apiserver/past"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// pastTransport adds the header Troupe-At to each request.
type pastTransport struct {
	http.RoundTripper
	at time.Time
}

func (a pastTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Troupe-At", a.at.Format(time.RFC3339Nano))
	return a.RoundTripper.RoundTrip(r)
}

func clientAt(t *testing.T, s *apiservertest.Server, at time.Time) *kubernetes.Clientset {
	t.Helper()
	c := s.Config()
	c.Wrap(func(rt http.RoundTripper) http.RoundTripper { return pastTransport{rt, at} })
	client, err := kubernetes.NewForConfig(c)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func configMap(name, value string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": name}}, Data: map[string]string{"value": value}}
}

// moment returns a time that separates earlier from later changes, at the history's resolution of one millisecond.
func moment() time.Time {
	now := time.Now()
	for time.Now().UnixMilli() == now.UnixMilli() {
		runtime.Gosched()
	}
	return now
}

// With the header Troupe-At, a get or list returns the objects as they were at that time. Such lists have no pages,
// Secrets have no values, and writes and watches are rejected.
func TestClientsReadPastStates(t *testing.T) {
	s := apiservertest.Start(t, nil)
	ctx := t.Context()
	client := s.Client("").CoreV1()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err := client.ConfigMaps("default").Create(ctx, configMap("a", "1"), metav1.CreateOptions{})
	check(err)
	_, err = client.ConfigMaps("default").Create(ctx, configMap("b", "1"), metav1.CreateOptions{})
	check(err)
	_, err = client.Secrets("default").Create(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "s"}, StringData: map[string]string{"word": "open"}}, metav1.CreateOptions{})
	check(err)
	then := moment()
	_, err = client.ConfigMaps("default").Update(ctx, configMap("a", "2"), metav1.UpdateOptions{})
	check(err)
	check(client.ConfigMaps("default").Delete(ctx, "b", metav1.DeleteOptions{}))
	check(client.Secrets("default").Delete(ctx, "s", metav1.DeleteOptions{}))

	pastClient := clientAt(t, s, then).CoreV1()
	a, err := pastClient.ConfigMaps("default").Get(ctx, "a", metav1.GetOptions{})
	if err != nil || a.Data["value"] != "1" {
		t.Errorf("the past ConfigMap is %v, %v; want the value 1", a, err)
	}
	for _, o := range []struct {
		options metav1.ListOptions
		want    int
	}{{metav1.ListOptions{}, 2}, {metav1.ListOptions{Limit: 1}, 2}, {metav1.ListOptions{LabelSelector: "app=b"}, 1}, {metav1.ListOptions{FieldSelector: "metadata.name=b"}, 1}} {
		if l, err := pastClient.ConfigMaps("default").List(ctx, o.options); err != nil || len(l.Items) != o.want || l.Continue != "" {
			t.Errorf("list with %+v returned %d items, %v", o.options, len(l.Items), err)
		}
	}
	secret, err := pastClient.Secrets("default").Get(ctx, "s", metav1.GetOptions{})
	if err != nil || len(secret.Data) != 1 || len(secret.Data["word"]) != 0 {
		t.Fatalf("the past Secret is %v, %v; want its key without a value", secret, err)
	}
	secret.ResourceVersion, secret.UID = "", ""
	if _, err := client.Secrets("default").Create(ctx, secret, metav1.CreateOptions{}); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), history.NotKept) {
		t.Errorf("a secret without its values was written back: %v", err)
	}
	if _, err := pastClient.ConfigMaps("default").Create(ctx, configMap("c", "1"), metav1.CreateOptions{}); !apierrors.IsBadRequest(err) {
		t.Errorf("a write with a past time: got %v, want BadRequest", err)
	}
	if _, err := pastClient.ConfigMaps("default").Watch(ctx, metav1.ListOptions{}); !apierrors.IsBadRequest(err) {
		t.Errorf("a watch with a past time: got %v, want BadRequest", err)
	}
	if _, err := clientAt(t, s, then.Add(-time.Hour)).CoreV1().ConfigMaps("default").List(ctx, metav1.ListOptions{}); !apierrors.IsBadRequest(err) || !strings.Contains(err.Error(), "the history begins at") {
		t.Errorf("before the history: %v", err)
	}
}

// startHistoryServer serves the change history of hub by gRPC. With a nil hub, it can only query the others. A hub is a
// server's replica of the cluster state.
func startHistoryServer(t *testing.T, node string, hub *journal.Hub, others map[string]messages.HistoryClient) messages.HistoryClient {
	t.Helper()
	var store *history.Store
	if hub != nil {
		var err error
		store, err = history.Open(history.Options{
			Dir: t.TempDir(), Hub: func() *journal.Hub { return hub }, Log: slog.New(slog.DiscardHandler),
			Limits: history.Limits{Age: time.Hour, Bytes: 1 << 30},
		})
		if err != nil {
			t.Fatal(err)
		}
		store.Take()
	}
	l, err := net.Listen("unix", t.TempDir()+"/s")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer()
	messages.RegisterHistoryServer(g, past.New(past.Config{Store: store, Node: node, Others: func() map[string]messages.HistoryClient { return others }}))
	ended := make(chan error)
	go func() { ended <- g.Serve(l) }()
	t.Cleanup(func() {
		g.Stop()
		if err := <-ended; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
			t.Error(err)
		}
	})
	conn, err := grpc.NewClient("unix:"+l.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return messages.NewHistoryClient(conn)
}

// A server that joined later has a shorter history, and a worker node has none. The ConfigMap gets the values 1, 2 and
// 3 at 0, 10 and 20 seconds. "whole" has all three changes, and "part" only the last. Own restricts a query to the
// server's own history.
func TestTheMostCompleteHistoryIsUsed(t *testing.T) {
	ctx := t.Context()
	apply := func(s *journal.State, value string, at time.Time) *journal.State {
		c := configMap("a", value)
		c.Namespace = "default"
		encoded, err := api.Encode(c)
		if err != nil {
			t.Fatal(err)
		}
		next, err := s.Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: s.Seq(), Time: at.UnixNano(), Changes: []journal.Change{{Key: api.KeyOf(c), Value: encoded}}})
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
	start := time.Now().Add(-time.Minute)
	all := apply(apply(journal.NewState(api.Decode), "1", start), "2", start.Add(10*time.Second))
	late := all.WithoutPast()
	last := func(s *journal.State) *journal.Hub { return journal.NewHub(apply(s, "3", start.Add(20*time.Second))) }
	whole := startHistoryServer(t, "whole", last(all), nil)
	part := startHistoryServer(t, "part", last(late), map[string]messages.HistoryClient{"whole": whole})
	none := startHistoryServer(t, "none", nil, map[string]messages.HistoryClient{"whole": whole, "part": part})
	alone := startHistoryServer(t, "alone", nil, nil)
	key := &messages.ObjectKey{Resource: "configmaps", Namespace: "default", Name: "a"}
	for name, c := range map[string]messages.HistoryClient{"whole": whole, "part": part, "none": none} {
		l, err := c.ListChanges(ctx, &messages.ListChanges{Key: key})
		if err != nil || len(l.Changes) != 3 || l.Node != "whole" {
			t.Errorf("%s: got %v, %v; want 3 changes from the server whole", name, l, err)
		}
		parts, err := c.ReadPast(ctx, &messages.ReadPast{Key: key, Time: timestamppb.New(start.Add(5 * time.Second))})
		if err != nil {
			t.Fatal(err)
		}
		if p, err := parts.Recv(); err != nil || len(p.Objects) != 1 || !strings.Contains(string(p.Objects[0].Object), "1") {
			t.Errorf("%s: got %v, %v; want the first version", name, p, err)
		}
	}
	if l, err := part.ListChanges(ctx, &messages.ListChanges{Key: key, Own: true}); err != nil || len(l.Changes) != 1 {
		t.Errorf("own history: %v, %v; want 1 change", l, err)
	}
	if _, err := alone.ListChanges(ctx, &messages.ListChanges{Key: key}); status.Code(err) != codes.Unavailable {
		t.Errorf("without servers: %v, want Unavailable", err)
	}
}

// The last key is valid, but this node has neither a history nor a server to query.
func TestInvalidHistoryQueriesAreRejected(t *testing.T) {
	s := past.New(past.Config{})
	for want, key := range map[string]*messages.ObjectKey{
		"key.resource is empty":          {Name: "a"},
		"unknown resource type":          {Resource: "nothings"},
		"key.namespace is empty":         {Resource: "pods", Name: "a"},
		"Node is cluster-scoped":         {Resource: "nodes", Namespace: "default"},
		"this worker node knows of none": {Resource: "pods"},
	} {
		if _, err := s.ListChanges(context.Background(), &messages.ListChanges{Key: key}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %q", key, err, want)
		}
	}
}
