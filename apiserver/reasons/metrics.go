package reasons

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/singleflight"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/messages"
)

const (
	// A scrape reuses a report for reportTTL, plus ttlPerPod for each pod, because a check reads them all.
	reportTTL = 25 * time.Second
	ttlPerPod = 5 * time.Millisecond
	// scrapeWait is how long a scrape waits for a new report before it uses the previous one.
	scrapeWait = time.Second
)

var (
	problemsDesc = prometheus.NewDesc("troupe_problems", `Causes of the problems that "troupe why" reports, by the resource of the object to repair. Only the leader has this metric.`, []string{"severity", "resource", "code"}, nil)
	checkedDesc  = prometheus.NewDesc("troupe_problems_checked_timestamp_seconds", "When the leader last checked the cluster for problems.", nil, nil)
)

// Metrics returns the collector of the cluster's problems.
func (s *Server) Metrics() prometheus.Collector { return &collector{server: s} }

type collector struct {
	server   *Server
	checking singleflight.Group
}

// Describe implements [prometheus.Collector].
func (*collector) Describe(to chan<- *prometheus.Desc) {
	to <- problemsDesc
	to <- checkedDesc
}

// Collect implements [prometheus.Collector].
func (c *collector) Collect(to chan<- prometheus.Metric) {
	s := c.server
	if s.deps.Leader() != s.deps.Node {
		s.checks.last.Store(nil) // only the leader reports, so drop the report of an earlier term
		return
	}
	ttl := reportTTL + time.Duration(s.deps.Hub().Snapshot().Count("pods"))*ttlPerPod
	if last := s.checks.last.Load(); last == nil || time.Since(last.at) > ttl {
		// Concurrent scrapes share one check, which stores its report in s.checks.last.
		checked := c.checking.DoChan("", func() (any, error) { return s.Problems(context.Background(), nil) })
		select { // a failed check shows as an old timestamp
		case <-checked:
		case <-time.After(scrapeWait):
		}
	}
	last := s.checks.last.Load()
	if last == nil {
		return
	}
	to <- prometheus.MustNewConstMetric(checkedDesc, prometheus.GaugeValue, float64(last.at.Unix()))
	type labels struct{ severity, resource, code string }
	// These series always exist, so that a healthy cluster differs from one that is not checked.
	counts := map[labels]int{
		{severity: severityLabel(messages.Severity_SEVERITY_WARNING)}: 0,
		{severity: severityLabel(messages.Severity_SEVERITY_ERROR)}:   0,
	}
	for _, p := range last.Problems {
		resource := cmp.Or(p.Object.Resource, problem.Cluster.Name)
		if p.Object != problem.Cluster && api.KindFor(resource) == nil {
			resource = "custom"
		}
		counts[labels{severityLabel(p.Severity), resource, p.Code}]++
	}
	for l, n := range counts {
		to <- prometheus.MustNewConstMetric(problemsDesc, prometheus.GaugeValue, float64(n), l.severity, l.resource, l.code)
	}
}

func severityLabel(s messages.Severity) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "SEVERITY_"))
}
