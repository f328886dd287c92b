//go:build integration

// Package notify_test tests "troupe notify".
package notify_test

import (
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	receiverAddress = "127.0.0.1:8099"
	secretPath      = "s3cr3t"
	receiverURL     = "http://" + receiverAddress + "/" + secretPath
)

// receiver is a webhook on the loopback interface of each host.
type receiver struct {
	failing atomic.Bool
	pings   atomic.Int64

	mu       sync.Mutex
	messages []notify.Message
}

func startReceiver(t *testing.T, hosts ...*lab.Host) *receiver {
	r := &receiver{}
	server := &http.Server{Handler: r}
	t.Cleanup(func() { server.Close() })
	for _, h := range hosts {
		var listener net.Listener
		if err := h.In(func() (err error) { listener, err = net.Listen("tcp", receiverAddress); return err }); err != nil {
			t.Fatal(err)
		}
		go func() { _ = server.Serve(listener) }()
	}
	return r
}

func (r *receiver) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	var m notify.Message
	switch {
	case req.Method == http.MethodGet:
		r.pings.Add(1)
	case r.failing.Load() || json.NewDecoder(req.Body).Decode(&m) != nil:
		http.Error(w, "cannot serve "+req.URL.Path, http.StatusInternalServerError)
	default:
		r.mu.Lock()
		defer r.mu.Unlock()
		r.messages = append(r.messages, m)
	}
}

func (r *receiver) received() []notify.Message {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.messages)
}

// waitPing waits until there have been more than after pings.
func (r *receiver) waitPing(t *testing.T, after int64) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, "a ping arrives", func() error {
		if r.pings.Load() <= after {
			return errors.New("none yet")
		}
		return nil
	})
}

// A destination is a webhook that the cluster notifies of problems. Its URL is a credential, so no output may contain
// it. Destinations are stored as Secrets in kube-system, but even that namespace's administrator must not manage them.
func TestDestinations(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t)
	r := startReceiver(t, h)
	expect := func(wantCode int, want, command string) {
		t.Helper()
		out, errOut, code := h.TryTroupe(receiverURL+"\n", strings.Fields(command)...)
		if out += errOut; code != wantCode || !strings.Contains(out, want) || strings.Contains(out, secretPath) {
			t.Fatalf("troupe %s: exit code %d, want %d and %q without the URL:\n%s", command, code, wantCode, want, out)
		}
	}
	expect(0, "No destinations", "notify ls")
	expect(1, "name must", "notify add "+receiverURL)
	expect(1, "no such file", "notify add ops --url-file "+receiverURL)
	expect(0, "destination ops added", "notify add ops --url-file -")
	expect(1, "already exists", "notify add ops "+receiverURL)
	expect(0, "Untested", "notify ls")

	r.failing.Store(true)
	expect(1, "HTTP 500", "notify test ops")
	expect(0, "HTTP 500", "notify ls")
	expect(0, "HTTP 500", "get notifier ops -o yaml")
	e2e.WaitOutput(t, h, "failed at the last delivery: HTTP 500", "why", "-A")
	r.failing.Store(false)
	expect(0, "accepted the test", "notify test ops")
	expect(0, "Working", "notify ls")
	if got := r.received(); len(got) != 1 || got[0].Type != notify.TypeTest || got[0].Cluster != h.Name {
		t.Errorf("received %+v", got)
	}
	expect(0, "added", "notify add alive --format ping "+receiverURL)
	r.waitPing(t, 0)

	h.Troupe("create", "rolebinding", "ann", "-n", "kube-system", "--clusterrole=admin", "--user=ann")
	e2e.WaitOutput(t, h, "yes", "auth", "can-i", "create", "secrets", "-n", "kube-system", "--as=ann")
	for _, command := range []string{
		"notify add mine " + receiverURL, "notify ls", "notify test ops", "notify rm ops",
		"create secret generic troupe-notify-mine -n kube-system --type=" + string(notify.SecretType) + " --from-literal=url=" + receiverURL,
	} {
		expect(1, "cluster-admin", command+" --as=ann")
	}

	expect(0, "destination ops removed", "notify rm ops")
	expect(1, "does not exist", "notify test ops")
	h.Troupe("wait", "--for=delete", "notifier/ops")
}
