package apiserver

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/metrics"
	"k8s.io/apiserver/pkg/endpoints/request"
)

// requestMetrics holds the request metrics, with kube-apiserver's names and labels. Only resources that are served
// become label values, never arbitrary paths.
type requestMetrics struct {
	served    sets.Set[string] // GROUP/VERSION/RESOURCE, or with /SUBRESOURCE
	total     *prometheus.CounterVec
	durations [2]*prometheus.HistogramVec // the same under two names
	inFlight  [3]atomic.Int64             // indexed by reading, mutating and streaming
	// rejected counts the requests that exceeded a concurrency limit.
	rejected atomic.Int64
}

// The kinds of requests in flight.
const (
	reading = iota
	mutating
	streaming
)

var (
	requestLabels = []string{"verb", "group", "version", "resource", "subresource", "scope"}
	// latencies has few buckets, because each adds a series per label set. Kubernetes' monitoring rules need 1, 5 and
	// 30 seconds.
	latencies = []float64{0.005, 0.025, 0.1, 0.5, 1, 5, 30}
	methods   = sets.New("GET", "LIST", "WATCH", "POST", "PUT", "PATCH", "APPLY", "DELETE", "CONNECT")

	runningDesc   = prometheus.NewDesc("apiserver_current_inflight_requests", "Number of requests in flight, excluding watches and streams.", []string{"request_kind"}, nil)
	rejectedDesc  = prometheus.NewDesc("apiserver_request_terminations_total", "Number of requests rejected because of a concurrency limit.", nil, nil)
	streamingDesc = prometheus.NewDesc("apiserver_longrunning_requests", "Number of open watches and streams.", nil, nil)
)

func newRequestMetrics() *requestMetrics {
	q := &requestMetrics{
		served: sets.New[string](),
		total: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "apiserver_request_total", Help: "Number of API requests, by verb, resource and response code.",
		}, slices.Concat(requestLabels, []string{"code"})),
	}
	for i, name := range []string{"apiserver_request_duration_seconds", "apiserver_request_sli_duration_seconds"} {
		q.durations[i] = prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: name, Help: "Latency of API requests in seconds, excluding watches and streams.", Buckets: latencies,
		}, requestLabels)
	}
	return q
}

func requestKind(r *http.Request, info *request.RequestInfo) int {
	switch {
	case longRunning(r, info):
		return streaming
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		return reading
	}
	return mutating
}

// begin counts a request as in flight. Call answered with the response's status code, or 0 if none was written.
func (q *requestMetrics) begin(r *http.Request) (answered func(code int)) {
	info, _ := request.RequestInfoFrom(r.Context())
	kind := requestKind(r, info)
	start := time.Now()
	q.inFlight[kind].Add(1)
	return func(code int) {
		q.inFlight[kind].Add(-1)
		switch {
		case code == 0 && kind == streaming:
			code = http.StatusSwitchingProtocols // the connection was hijacked
		case code == 0:
			code = http.StatusOK
		}
		q.observe(r, info, kind, code, time.Since(start))
	}
}

func (q *requestMetrics) observe(r *http.Request, info *request.RequestInfo, kind, code int, took time.Duration) {
	scope := metrics.CleanScope(info)
	verb := metrics.CleanVerb(metrics.CanonicalVerb(strings.ToUpper(r.Method), scope), r, info)
	if !methods.Has(verb) {
		verb = "other"
	}
	labels := []string{verb, "", "", "", "", ""}
	path := info.APIGroup + "/" + info.APIVersion + "/" + info.Resource
	if info.Subresource != "" {
		path += "/" + info.Subresource
	}
	// An unauthorized client must not be able to fill memory with a series for every resource.
	if q.served.Has(path) && code != http.StatusUnauthorized && code != http.StatusForbidden {
		labels = []string{verb, info.APIGroup, info.APIVersion, info.Resource, info.Subresource, scope}
	}
	if kind != streaming {
		for _, h := range q.durations {
			h.WithLabelValues(labels...).Observe(took.Seconds())
		}
	}
	q.total.WithLabelValues(append(labels, strconv.Itoa(code))...).Inc()
}

// Describe implements [prometheus.Collector].
func (s *Server) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(s, to) }

// Collect implements [prometheus.Collector].
func (s *Server) Collect(to chan<- prometheus.Metric) {
	q := s.requestMetrics
	q.total.Collect(to)
	for _, h := range q.durations {
		h.Collect(to)
	}
	for kind, name := range []string{reading: "readOnly", mutating: "mutating"} {
		to <- prometheus.MustNewConstMetric(runningDesc, prometheus.GaugeValue, float64(q.inFlight[kind].Load()), name)
	}
	to <- prometheus.MustNewConstMetric(rejectedDesc, prometheus.CounterValue, float64(q.rejected.Load()))
	to <- prometheus.MustNewConstMetric(streamingDesc, prometheus.GaugeValue, float64(q.inFlight[streaming].Load()))
}
