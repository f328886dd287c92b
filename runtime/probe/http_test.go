package probe

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/pod"
)

// target (probe_test.go) is a pod whose IP and port are those of the test's server. A result's Output is the probe's
// message, and Body is kept apart from it. HTTP probes need no container runtime, hence New(nil).

// A failed probe's response body helps to diagnose it. With httpGet.host or hostNetwork, the server may not be the
// pod's, and keeping the body would let a tenant read from any server that the node reaches.
func TestOnlyThePodsOwnResponseIsKept(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "no database", http.StatusServiceUnavailable)
	}))
	defer server.Close()
	p, to := New(nil), target(server.Listener.Addr())
	if a := runProbe(t, p, to, httpGet("/")); a.Body != "no database\n" || strings.Contains(a.Output, "database") {
		t.Errorf("the pod's address: %+v; want the response only in Body", a)
	}
	if a := runProbe(t, p, to, httpGet("/", func(g *corev1.HTTPGetAction) { g.Host = to.Addr })); a.Body != "" {
		t.Errorf("with host: %+v; want no body", a)
	}
	to.Pod.Spec.HostNetwork = true
	if a := runProbe(t, p, to, httpGet("/")); a.Body != "" {
		t.Errorf("with hostNetwork: %+v; want no body", a)
	}
}

// The error for /quoted quotes its invalid Location, and must be truncated.
func TestResponseHeadersAreLimited(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/large":
			w.Header().Set("Padding", strings.Repeat("x", maxHeaderBytes/2))
		case "/huge":
			w.Header().Set("Padding", strings.Repeat("x", 2*maxHeaderBytes))
		case "/quoted":
			w.Header().Set("Location", strings.Repeat("%", maxHeaderBytes/2))
			w.WriteHeader(http.StatusFound)
		}
	}))
	defer server.Close()
	for path, want := range map[string]pod.Outcome{"/large": pod.Passed, "/huge": pod.Failed, "/quoted": pod.Failed} {
		a := New(nil).Probe(t.Context(), target(server.Listener.Addr()), &corev1.Probe{ProbeHandler: httpGet(path), TimeoutSeconds: 60})
		if a.Outcome != want || len(a.Output) > messageMax {
			t.Errorf("%s: %s with %d bytes of output, want %s", path, a.Outcome, len(a.Output), want)
		}
	}
}
