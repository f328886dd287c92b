package external

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/troupe-sh/troupe/runtime/internal/volumestats"
)

// usageTimeout is how long a scrape waits for the mounter, which itself waits a second for the drivers.
const usageTimeout = 3 * time.Second

// Metrics returns the collector of kubelet_volume_stats_* for the mounted PVCs. It never starts the mounter.
func (v *Volumes) Metrics() prometheus.Collector { return usageCollector{v} }

type usageCollector struct{ volumes *Volumes }

// Describe implements [prometheus.Collector]. It sends nothing, because the collector of the built-in volumes
// describes the same metrics, and a registry accepts each description only once.
func (usageCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements [prometheus.Collector].
func (c usageCollector) Collect(to chan<- prometheus.Metric) {
	result := make(chan []volumestats.Usage, 1)
	go func() { result <- c.volumes.usage() }()
	select {
	case all := <-result:
		for _, usage := range all {
			usage.Collect(to)
		}
	case <-time.After(usageTimeout): // the call ends when the hung mounter is replaced
	}
}

// usage returns nothing while no mounter runs.
func (v *Volumes) usage() (all []volumestats.Usage) {
	v.mu.Lock()
	mounter := v.mounter
	v.mu.Unlock()
	if mounter == nil || mounter.Call(Service+".Usage", true, &all) != nil {
		return nil
	}
	return all
}
