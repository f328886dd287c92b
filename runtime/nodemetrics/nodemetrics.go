// Package nodemetrics measures a node's work under kubelet's metric names, which Kubernetes
// dashboards and alerts query. It wraps the runtime and volume interfaces that the node's actors call.
package nodemetrics

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
)

// Metrics are the measurements of one node.
type Metrics struct {
	operations, operationErrors *prometheus.CounterVec
	operationSeconds            *prometheus.HistogramVec
	storageErrors               *prometheus.CounterVec
	storageSeconds              *prometheus.HistogramVec
	evictions                   *prometheus.CounterVec
	pods                        *podMetrics
	probes                      *probeMetrics
}

// New registers the metrics of /metrics with registry, and those of /metrics/probes with probes.
// pods returns the pods that are bound to the node.
func New(registry, probes prometheus.Registerer, pods func() ([]*corev1.Pod, error)) *Metrics {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	histogram := func(name, help string, labels ...string) *prometheus.HistogramVec {
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: prometheus.ExponentialBuckets(0.005, 4, 9)}, labels)
	}
	m := &Metrics{
		operations:       counter("kubelet_runtime_operations_total", "Calls of the container runtime.", "operation_type"),
		operationErrors:  counter("kubelet_runtime_operations_errors_total", "Calls of the container runtime that failed.", "operation_type"),
		operationSeconds: histogram("kubelet_runtime_operations_duration_seconds", "Duration of calls of the container runtime.", "operation_type"),
		storageErrors:    counter("storage_operation_errors_total", "Failures to set up or tear down a pod's volumes.", "operation_name"),
		storageSeconds:   histogram("storage_operation_duration_seconds", "Time taken to set up, refresh or tear down all volumes of a pod.", "operation_name", "status"),
		evictions:        counter("kubelet_evictions", "Pods that this node has evicted.", "eviction_signal"),
		pods:             newPodMetrics(pods),
		probes:           &probeMetrics{},
	}
	for _, s := range evictionSignals {
		m.evictions.WithLabelValues(s.name) // rate() misses the first increment of a series that starts at 1
	}
	registry.MustRegister(m.operations, m.operationErrors, m.operationSeconds, m.storageErrors, m.storageSeconds, m.evictions, m.pods)
	probes.MustRegister(m.probes)
	return m
}

// evictionSignals are kubelet's, with the beginning of the status message that each causes.
var evictionSignals = []struct{ name, message string }{
	{"memory.available", "The node was low on resource: memory"},
	{"nodefs.available", "The node was low on resource: ephemeral-storage"},
	{"pid.available", "The node was low on resource: pids"},
	{"emptydirfs.limit", "Usage of EmptyDir volume"},
	{"ephemeralpodfs.limit", "Pod ephemeral local storage usage"},
	{"ephemeralcontainerfs.limit", "Container "},
}

// Evicted counts a pod that the node has evicted.
func (m *Metrics) Evicted(p *corev1.Pod) {
	for _, s := range evictionSignals {
		if strings.HasPrefix(p.Status.Message, s.message) {
			m.evictions.WithLabelValues(s.name).Inc()
		}
	}
}
