package scrape

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/troupe-sh/troupe/runtime/container"
)

// resourceLabels are kubelet's labels for each scope.
var resourceLabels = map[string][]string{"node": nil, "pod": {"namespace", "pod"}, "container": {"namespace", "pod", "container"}}

// resourceMetrics are the metrics that metrics-server and autoscalers read, by scope.
var resourceMetrics = func() map[string][]series {
	all := map[string][]series{}
	for scope, labels := range resourceLabels {
		all[scope] = []series{
			{
				prometheus.NewDesc(scope+"_cpu_usage_seconds_total", "Total CPU time consumed by the "+scope+", in seconds.", labels, nil),
				prometheus.CounterValue, func(s *container.Stats) float64 { return s.CPU.Seconds() },
			},
			{
				prometheus.NewDesc(scope+"_memory_working_set_bytes", "Memory working set of the "+scope+", in bytes.", labels, nil),
				prometheus.GaugeValue, func(s *container.Stats) float64 { return float64(s.WorkingSet) },
			},
			{
				prometheus.NewDesc(scope+"_swap_usage_bytes", "Swap usage of the "+scope+", in bytes.", labels, nil),
				prometheus.GaugeValue, func(s *container.Stats) float64 { return float64(s.Swap) },
			},
		}
	}
	all["container"] = append(all["container"], series{
		prometheus.NewDesc("container_start_time_seconds", "Container start time, in seconds since the Unix epoch.", resourceLabels["container"], nil),
		prometheus.GaugeValue, func(s *container.Stats) float64 { return seconds(s.StartedAt) },
	})
	return all
}()

// collectResources emits the metrics of kubelet's /metrics/resource.
func collectResources(all []container.Stats, to chan<- prometheus.Metric) {
	for i := range all {
		s := &all[i]
		scope, labels := "node", []string(nil)
		switch {
		case s.Name != "":
			scope, labels = "container", []string{s.Pod.Namespace, s.Pod.Name, s.Name}
		case s.Pod.UID != "":
			scope, labels = "pod", []string{s.Pod.Namespace, s.Pod.Name}
		}
		for _, metric := range resourceMetrics[scope] {
			metric.emit(to, s, labels...)
		}
	}
	to <- prometheus.MustNewConstMetric(scrapeErrorDesc, prometheus.GaugeValue, 0) // a failed measurement fails the whole scrape instead
}

var scrapeErrorDesc = prometheus.NewDesc("resource_scrape_error", "1 if a measurement failed, otherwise 0.", nil, nil)
