package apiserver

import (
	"maps"
	"net/http"
	"slices"

	apidiscovery "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/endpoints/discovery/aggregated"
	"k8s.io/metrics/pkg/apis/metrics"
)

// An APIService for metrics.k8s.io, such as metrics-server's, replaces the built-in resource
// metrics only while it works. Otherwise "top" and autoscaling would fail whenever its pod
// starts, restarts or is misconfigured.

// withMetricsFallback serves a request from extension. If the request is for the resource
// metrics and extension responds with a server error, builtIn serves it instead.
func withMetricsFallback(extension, builtIn http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet || !isBuiltInMetrics(groupVersionOfPath(r.URL.Path)) {
			extension.ServeHTTP(w, r)
			return
		}
		attempt := &successWriter{to: w, header: http.Header{}}
		extension.ServeHTTP(attempt, r.Clone(r.Context()))
		if attempt.failed() {
			builtIn.ServeHTTP(w, r)
		}
	})
}

func isBuiltInMetrics(gv schema.GroupVersion) bool {
	return gv.Group == metrics.GroupName && slices.Contains(metricsVersions(), gv)
}

// successWriter passes a response on unless it is a server error.
type successWriter struct {
	to     http.ResponseWriter
	header http.Header
	code   int
}

func (s *successWriter) failed() bool { return s.code >= http.StatusInternalServerError }

// Header implements [http.ResponseWriter].
func (s *successWriter) Header() http.Header { return s.header }

// WriteHeader implements [http.ResponseWriter].
func (s *successWriter) WriteHeader(code int) {
	if s.code != 0 || code < http.StatusOK {
		return
	}
	s.code = code
	if !s.failed() {
		maps.Copy(s.to.Header(), s.header)
		s.to.WriteHeader(code)
	}
}

// Write implements [http.ResponseWriter].
func (s *successWriter) Write(b []byte) (int, error) {
	s.WriteHeader(http.StatusOK) // unless a status is already set
	if s.failed() {
		return len(b), nil // discard the error's body
	}
	return s.to.Write(b)
}

// Flush implements [http.Flusher].
func (s *successWriter) Flush() {
	if s.code != 0 && !s.failed() {
		_ = http.NewResponseController(s.to).Flush() // fails only if the client is gone
	}
}

// WithSource implements [aggregated.ResourceManager]. The entries that are registered through its result pass the filter
// of [freshMetrics].
func (o extensionDiscovery) WithSource(source aggregated.Source) aggregated.ResourceManager {
	return freshMetrics{o.ResourceManager.WithSource(source)}
}

// freshMetrics keeps an unavailable extension server's stale entry for the resource metrics
// out of discovery. It would hide the built-in entry, and clients would not even try the API.
type freshMetrics struct{ aggregated.ResourceManager }

// AddGroupVersion implements [aggregated.ResourceManager].
func (f freshMetrics) AddGroupVersion(group string, v apidiscovery.APIVersionDiscovery) {
	gv := metav1.GroupVersion{Group: group, Version: v.Version}
	if isBuiltInMetrics(schema.GroupVersion(gv)) && v.Freshness == apidiscovery.DiscoveryFreshnessStale {
		f.RemoveGroupVersion(gv)
		return
	}
	f.ResourceManager.AddGroupVersion(group, v)
}
