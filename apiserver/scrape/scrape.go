// Package scrape serves the agent's metrics endpoints:
//
//	/metrics           the agent itself; the number of series does not grow with the objects
//	/metrics/cadvisor  node and container resource usage, with cAdvisor's metric names
//	/metrics/probes    results and durations of container probes
//	/metrics/resource  kubelet's resource metrics
//	/metrics/state     object state, with the metric names of kube-state-metrics
//	/metrics/targets   the cluster's nodes, for Prometheus HTTP service discovery
//	/stats/summary     resource usage in kubelet's Summary API format
package scrape

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// Config holds the sources of the metrics.
type Config struct {
	Node    string
	Own     prometheus.Gatherer                              // the agent's own metrics
	Probes  prometheus.Gatherer                              // the results of container probes
	Stats   func(context.Context) ([]container.Stats, error) // the cgroup counters of the node, its pods and their containers
	Usage   func(context.Context) (*pod.Usage, error)        // recent usage, with CPU rates
	Disk    func(context.Context) (container.Disk, error)    // the filesystem of images and writable layers
	Replica func() *journal.Hub                              // this node's replica of the cluster state
	Leader  func() string                                    // returns "" if no leader is known; nil on a single node
	Log     *slog.Logger
}

// maxScrapes limits the concurrent requests to an endpoint.
const maxScrapes = 10

// New returns the handlers by path.
func New(c Config) map[string]http.Handler {
	return map[string]http.Handler{
		"/metrics":          c.page(c.Own),
		"/metrics/cadvisor": c.page(c.statsGatherer(collectCadvisor)),
		"/metrics/probes":   c.page(c.Probes),
		"/metrics/resource": c.page(c.statsGatherer(collectResources)),
		"/metrics/state":    newStates(c.Replica),
		"/metrics/targets":  http.HandlerFunc(c.targets),
		"/stats/summary":    http.HandlerFunc(c.summary),
	}
}

// page serves the metrics of g as text or OpenMetrics. It logs gathering errors and serves the remaining metrics.
func (c Config) page(g prometheus.Gatherer) http.Handler {
	return promhttp.HandlerFor(g, promhttp.HandlerOpts{
		ErrorLog: logger{c.Log}, ErrorHandling: promhttp.ContinueOnError, MaxRequestsInFlight: maxScrapes, EnableOpenMetrics: true,
	})
}

type logger struct{ *slog.Logger }

// Println implements [promhttp.Logger].
func (l logger) Println(v ...any) { l.Warn("metrics", "error", fmt.Sprint(v...)) }
