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
	for of, labels := range resourceLabels {
		all[of] = []series{
			{
				prometheus.NewDesc(of+"_cpu_usage_seconds_total", "Total CPU time consumed by the "+of+", in seconds.", labels, nil),
				prometheus.CounterValue, func(s *container.Stats) float64 { return s.CPU.Seconds() },
			},
			{
				prometheus.NewDesc(of+"_memory_working_set_bytes", "Memory working set of the "+of+", in bytes.", labels, nil),
				prometheus.GaugeValue, func(s *container.Stats) float64 { return float64(s.WorkingSet) },
			},
			{
				prometheus.NewDesc(of+"_swap_usage_bytes", "Swap usage of the "+of+", in bytes.", labels, nil),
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

// resources emits the metrics of kubelet's /metrics/resource.
func resources(all []container.Stats, to chan<- prometheus.Metric) {
	for i := range all {
		s := &all[i]
		of, labels := "node", []string(nil)
		switch {
		case s.Name != "":
			of, labels = "container", []string{s.Pod.Namespace, s.Pod.Name, s.Name}
		case s.Pod.UID != "":
			of, labels = "pod", []string{s.Pod.Namespace, s.Pod.Name}
		}
		for _, one := range resourceMetrics[of] {
			one.emit(to, s, labels...)
		}
	}
	to <- prometheus.MustNewConstMetric(scrapedDesc, prometheus.GaugeValue, 0)
}

var scrapedDesc = prometheus.NewDesc("resource_scrape_error", "1 if a measurement failed, otherwise 0.", nil, nil)
