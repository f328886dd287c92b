package kubelet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

// byToken treats a token as the name of the one subresource that its user can get.
func byToken(_ context.Context, q Request) (Decision, error) {
	switch token := strings.TrimPrefix(q.Authorization, "Bearer "); token {
	case "invalid":
		return Decision{Reason: "invalid bearer token"}, nil
	case "outage":
		return Decision{}, errors.New("no server")
	default:
		return Decision{User: "u", Allowed: q.Verb == "get" && slices.Contains(q.Subresources, token) || token == "admin"}, nil
	}
}

// As with kubelet, each path of the kubelet API requires permission for a subresource of the Node. Authorization comes
// first, so only an authorized request gets 404 for a path that is not served, or 405. nodes/proxy also covers /pods
// and unknown paths such as /metricsx, but not the metrics.
func TestHandler(t *testing.T) {
	pages := map[string]http.Handler{}
	for _, path := range Paths {
		pages[path] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "page ", path) })
	}
	for _, c := range []struct {
		method, path, token string
		want                int
	}{
		{"GET", "/healthz", "", 401},
		{"GET", "/metrics", "invalid", 401},
		{"GET", "/metrics", "outage", 503},
		{"GET", "/metrics/cadvisor", "metrics", 200},
		{"GET", "/metrics/cadvisor", "proxy", 403},
		{"GET", "/metrics/../pods", "metrics", 404},
		{"GET", "/metrics/state", "metrics", 404},
		{"GET", "/metricsx", "metrics", 403},
		{"GET", "/stats/summary/", "stats", 200},
		{"GET", "/stats/summary", "metrics", 403},
		{"GET", "/pods", "pods", 200},
		{"GET", "/pods", "proxy", 200},
		{"GET", "/pods", "metrics", 403},
		{"GET", "/runningpods/", "pods", 200},
		{"GET", "/healthz", "healthz", 200},
		{"GET", "/healthz", "configz", 403},
		{"GET", "/logs/", "log", 404},
		{"POST", "/pods", "pods", 403},
		{"POST", "/pods", "admin", 405},
	} {
		r, w := httptest.NewRequest(c.method, c.path, nil), httptest.NewRecorder()
		if c.token != "" {
			r.Header.Set("Authorization", "Bearer "+c.token)
		}
		Handler(pages, byToken).ServeHTTP(w, r)
		if w.Code != c.want || strings.Contains(w.Body.String(), "page ") != (c.want == 200) {
			t.Errorf("%+v: unexpected response %d %s", c, w.Code, w.Body)
		}
	}
}

// server is a [Service] as a worker's transport reaches it.
type server struct {
	Service
	worker *pki.Store
	source string // the worker's address
	down   bool
	calls  int
}

// RoundTrip implements [http.RoundTripper].
func (s *server) RoundTrip(r *http.Request) (*http.Response, error) {
	if s.calls++; s.down {
		return nil, errors.New("connection refused")
	}
	r = r.Clone(r.Context())
	r.RemoteAddr, r.TLS = s.source+":40000", &tls.ConnectionState{PeerCertificates: []*x509.Certificate{s.worker.Certificate()}}
	w := httptest.NewRecorder()
	s.Before(http.NotFoundHandler()).ServeHTTP(w, r)
	return w.Result(), nil
}

// newServer returns a server at 10.0.0.1 whose worker w1 is at 10.0.0.2. nodes are the InternalIPs by node.
func newServer(t *testing.T, nodes map[string]string) *server {
	t.Helper()
	dir := t.TempDir()
	sealer, err := seal.Load(filepath.Join(dir, "seal.key"))
	must.Succeed(t, err)
	own, err := pki.Open(filepath.Join(dir, "server"), nil)
	must.Succeed(t, err)
	cluster := pki.Cluster{Name: "c", Services: netip.MustParsePrefix("10.96.0.0/16"), Domain: "cluster.local"}
	ca, err := own.Found(sealer, cluster, "s1", netip.MustParseAddr("10.0.0.1"))
	must.Succeed(t, err)
	worker, err := pki.Open(filepath.Join(dir, "worker"), nil)
	must.Succeed(t, err)
	request, err := worker.Request()
	must.Succeed(t, err)
	key, err := pki.ParseRequest(request)
	must.Succeed(t, err)
	c, err := ca.Machine(pki.Identity{Node: "w1"}, key, time.Now())
	must.Succeed(t, err)
	must.Succeed(t, worker.Join(ca.Certificate(), c, cluster))

	hub := model.New(model.Options{Decode: api.Decode}).Hub()
	state := hub.Snapshot()
	entry := journal.Entry{Epoch: state.Epoch(), Base: state.Seq()}
	for name, addr := range nodes {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: addr}}}}
		value, err := api.Encode(n)
		must.Succeed(t, err)
		entry.Changes = append(entry.Changes, journal.Change{Key: api.KeyOf(n), Value: value})
	}
	state, err = state.Apply(state.Epoch().Term, entry)
	must.Succeed(t, err)
	hub.Publish(state)
	return &server{worker: worker, source: "10.0.0.2", Service: Service{Store: own, Hub: hub, Sender: func(*http.Request) string { return "w1" }}}
}

// A worker node has a server authorize its kubelet API requests. It reuses a positive decision for freshFor, and during
// an outage for staleFor. The last argument of expect is the total number of calls to the server. The boolean before it
// is the expected decision. Denials are never cached.
func TestDelegateCachesAllowedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, allowed := newServer(t, map[string]string{"w1": "10.0.0.2"}), false
		s.Review = func(_ context.Context, node string, q Request) Decision {
			return Decision{User: "u", Allowed: allowed && node == "w1" && q.Subresources[0] == "metrics"}
		}
		d := NewDelegate(s)
		expect := func(when, subresource string, want bool, calls int) {
			t.Helper()
			got, _ := d.Review(t.Context(), Request{Authorization: "Bearer t", Verb: "get", Subresources: []string{subresource}})
			if got.Allowed != want || s.calls != calls {
				t.Errorf("%s: allowed %t after %d calls, want %t after %d", when, got.Allowed, s.calls, want, calls)
			}
		}
		expect("without the permission", "metrics", false, 1)
		allowed = true
		expect("with a new permission", "metrics", true, 2)
		expect("repeated", "metrics", true, 2)
		expect("another subresource", "stats", false, 3)
		time.Sleep(freshFor)
		s.down = true
		expect("in a short outage", "metrics", true, 4)
		time.Sleep(staleFor)
		expect("in a long outage", "metrics", false, 5)
		s.down = false
		expect("after the outage", "metrics", true, 6)
		time.Sleep(freshFor)
		allowed = false
		expect("after a revocation", "metrics", false, 7)
		s.down = true
		expect("in an outage after a revocation", "metrics", false, 8)

		s.down, allowed, s.Sender = false, true, func(*http.Request) string { return "" }
		expect("for a client that is not a node", "metrics", false, 9)
	})
}

// The request's source address must be the InternalIP that the worker node reports, and must belong to nothing else.
// The reserved addresses are the server's own, one in the Service range, and loopback.
func TestAWorkerIsCertifiedOnlyForItsOwnAddress(t *testing.T) {
	for _, c := range []struct{ source, reported, refusal string }{
		{"10.0.0.2", "10.0.0.9", "not its InternalIP"},
		{"10.0.0.1", "10.0.0.1", "reserved"},
		{"10.96.0.10", "10.96.0.10", "reserved"},
		{"127.0.0.1", "127.0.0.1", "reserved"},
		{"10.0.0.3", "10.0.0.3", "InternalIP of node s2"},
	} {
		s := newServer(t, map[string]string{"w1": c.reported, "s2": "10.0.0.3"})
		s.source = c.source
		if _, err := NewDelegate(s).Certificate(t.Context()); err == nil || !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%+v: got %v, want the refusal", c, err)
		}
	}
}

// The kubelet API uses the node's own certificate until a server issues one for its IP address. Pods must trust the
// issued certificate, and it must not work as a client certificate.
func TestServingCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, failures := newServer(t, map[string]string{"w1": "10.0.0.2"}), 0
		config := (&Certificates{
			Store: s.worker, Address: func() netip.Addr { return netip.MustParseAddr("10.0.0.2") }, Issue: NewDelegate(s).Certificate,
			Failed: func() { failures++ }, Log: slog.New(slog.DiscardHandler),
		}).TLSConfig()
		served := func() *x509.Certificate {
			c, err := config.GetCertificate(&tls.ClientHelloInfo{})
			must.Succeed(t, err)
			return c.Leaf
		}
		s.down = true
		for range 2 {
			if !served().Equal(s.worker.Certificate()) || failures != 1 {
				t.Errorf("without a server: want the node's own certificate and one attempt, got %d", failures)
			}
		}
		s.down = false
		time.Sleep(issueRetry)
		first, roots := served(), x509.NewCertPool()
		roots.AppendCertsFromPEM(s.Store.State().PodBundle())
		_, err := first.Verify(x509.VerifyOptions{Roots: roots, DNSName: "10.0.0.2"})
		must.Succeed(t, err)
		if _, err := s.Store.Who(tls.ConnectionState{PeerCertificates: []*x509.Certificate{first}}); err == nil || len(first.DNSNames) > 0 {
			t.Errorf("the certificate authenticates a client, or has the names %v", first.DNSNames)
		}
		time.Sleep(time.Hour)
		if !served().Equal(first) {
			t.Error("the certificate was renewed before it was due")
		}
		time.Sleep(time.Until(pki.Due(first)))
		if !served().NotAfter.After(first.NotAfter) {
			t.Error("the certificate was not renewed")
		}
	})
}
