package apiserver_test

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/internal/must"
)

// A request that repeats an Idempotency-Key skips admission, because it should only return the first result. These
// tests check that it can never write. The registry is the actor that orders all writes.

var administrator = &user.DefaultInfo{Name: "admin", Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}

// clientAs returns a client whose requests reach h already authenticated as who.
func clientAs(h http.Handler, who user.Info) *http.Client {
	return &http.Client{Transport: loopback.Config(func() http.Handler { return h }, who, "test").Transport}
}

// expiringKeys returns a client of a second API server on s's journal. After expire, that server's replica still has
// every Idempotency-Key but the registry has forgotten them, and before runs ahead of each commit. The journal is the
// datastore, and the hub is its replica. Changing a commit's ID makes the registry see an unknown key. do takes the
// method, path and body, and then header names and values.
func expiringKeys(t *testing.T, s *apiservertest.Server) (do requester, expire func(before func())) {
	var expired atomic.Pointer[func()]
	store := storage.New(storage.Config{
		Hub: s.Journal.Hub(), Verify: func(context.Context) error { return nil },
		Commit: func(ctx context.Context, c *command.Commit) (*command.Committed, error) {
			if before := expired.Load(); before != nil {
				(*before)()
				c.ID += " expired"
			}
			return s.Commit(ctx, c)
		},
	})
	server := must.Get(apiserver.New(apiserver.Config{Store: store, Streams: echo{}, Log: slog.New(slog.DiscardHandler)}))(t)
	return newRequester(t, clientAs(server.Handler(nil), administrator)), func(before func()) { expired.Store(&before) }
}

// The second request reuses the key for a privileged pod, which Pod Security would reject. The first result is no
// longer known, so the response is 410.
func TestAnExpiredIdempotencyKeyDoesNotBypassAdmission(t *testing.T) {
	t.Parallel()
	const pods = "/api/v1/namespaces/team/pods"
	for name, c := range map[string]struct{ method, path, contentType, metadata string }{
		"name":         {http.MethodPost, pods, "application/json", `"name":"p"`},
		"generateName": {http.MethodPost, pods, "application/json", `"generateName":"p"`},
		"apply":        {http.MethodPatch, pods + "/p?fieldManager=test", "application/apply-patch+yaml", `"name":"p"`},
	} {
		t.Run(name, func(t *testing.T) {
			s := startAPIServer(t)
			s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "team", Labels: map[string]string{"pod-security.kubernetes.io/enforce": "baseline"}}})
			do, expire := expiringKeys(t, s)
			create := func(container string) (int, string) {
				body := strings.Replace(podJSON("p", container), `"name":"p"`, c.metadata, 1)
				return do(c.method, c.path, body, "Content-Type", c.contentType, "Idempotency-Key", "k")
			}
			if code, text := create(""); code != http.StatusCreated {
				t.Fatalf("first request: %d %s", code, text)
			}
			s.Change(command.Change{Op: command.Purge, Key: s.Journal.Hub().List("pods", "team")[0].Key})
			expire(func() {})
			if code, text := create(`,"securityContext":{"privileged":true}`); code != http.StatusGone {
				t.Errorf("second request: %d %s", code, text)
			}
			if stored := s.Journal.Hub().List("pods", "team"); len(stored) > 0 {
				t.Errorf("%s was stored without admission", stored[0].Key)
			}
		})
	}
}

// The ConfigMap is re-created just before the repeated delete is committed.
func TestAnExpiredIdempotencyKeyDoesNotDeleteANewObject(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	do, expire := expiringKeys(t, s)
	key := api.KeyOf(s.Must(configMap("a")))
	if code, text := do(http.MethodDelete, configMapsPath+"/a", "", "Idempotency-Key", "k"); code != http.StatusOK {
		t.Fatalf("first request: %d %s", code, text)
	}
	expire(sync.OnceFunc(func() { s.Must(configMap("a")) }))
	code, text := do(http.MethodDelete, configMapsPath+"/a", "", "Idempotency-Key", "k")
	if _, ok := s.Journal.Hub().Get(key); !ok {
		t.Errorf("the new object was deleted without admission: %d %s", code, text)
	}
}

// A dry run always goes through admission, so Pod Security rejects the privileged pod.
func TestADryRunWithAKnownIdempotencyKeyIsAdmitted(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "team", Labels: map[string]string{"pod-security.kubernetes.io/enforce": "baseline"}}})
	do := newRequester(t, s.HTTP())
	do(http.MethodPost, "/api/v1/namespaces/team/pods", podJSON("p", ""), "Idempotency-Key", "k")
	code, text := do(http.MethodPost, "/api/v1/namespaces/team/pods?dryRun=All", podJSON("p", `,"securityContext":{"privileged":true}`), "Idempotency-Key", "k")
	if code != http.StatusForbidden {
		t.Errorf("unexpected response %d %s", code, text)
	}
}
