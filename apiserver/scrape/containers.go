package scrape

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/troupe-sh/troupe/runtime/container"
)

// statsTimeout is the timeout for the runtime's stats, which come from local files.
const statsTimeout = 10 * time.Second

// runningStats omits the pods in which no container runs.
func (c Config) runningStats(ctx context.Context) ([]container.Stats, error) {
	all, err := c.Stats(ctx)
	running := map[string]bool{}
	for _, stats := range all {
		if stats.Name != "" {
			running[stats.Pod.UID] = true
		}
	}
	return slices.DeleteFunc(all, func(s container.Stats) bool { return s.Pod.UID != "" && !running[s.Pod.UID] }), err
}

// statsGatherer returns a Gatherer for the metrics that collect derives from the runtime's stats.
func (c Config) statsGatherer(collect func(all []container.Stats, to chan<- prometheus.Metric)) prometheus.Gatherer {
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		ctx, cancel := context.WithTimeout(context.Background(), statsTimeout)
		defer cancel()
		all, err := c.runningStats(ctx)
		if err != nil {
			return nil, err
		}
		r := prometheus.NewRegistry()
		r.MustRegister(collector(func(to chan<- prometheus.Metric) { collect(all, to) }))
		return r.Gather()
	})
}

// collector adapts a function to an unchecked [prometheus.Collector].
type collector func(to chan<- prometheus.Metric)

// Describe implements [prometheus.Collector].
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements [prometheus.Collector].
func (c collector) Collect(to chan<- prometheus.Metric) { c(to) }

// series is a metric that is read from [container.Stats].
type series struct {
	*prometheus.Desc
	kind  prometheus.ValueType
	value func(*container.Stats) float64
}

func (s series) emit(to chan<- prometheus.Metric, stats *container.Stats, labels ...string) {
	to <- prometheus.MustNewConstMetric(s.Desc, s.kind, s.value(stats), labels...)
}

// cadvisorLabels are the labels that kubelet uses. "name" is the runtime's container ID.
var cadvisorLabels = []string{"container", "id", "image", "name", "namespace", "pod"}

func labelsOf(s *container.Stats, more ...string) []string {
	return append([]string{s.Name, s.Group, s.Image, s.ContainerID, s.Pod.Namespace, s.Pod.Name}, more...)
}

func cadvisorDesc(name, help string, more ...string) *prometheus.Desc {
	labels := append([]string{}, cadvisorLabels...)
	labels = append(labels, more...)
	return prometheus.NewDesc(name, help, labels, nil)
}

func counter(name, help string, value func(*container.Stats) float64) series {
	return series{cadvisorDesc(name, help), prometheus.CounterValue, value}
}

func gauge(name, help string, value func(*container.Stats) float64) series {
	return series{cadvisorDesc(name, help), prometheus.GaugeValue, value}
}

// cgroupMetrics are the cAdvisor metrics of every cgroup.
var cgroupMetrics = []series{
	counter("container_cpu_usage_seconds_total", "Total CPU time consumed, in seconds.", func(s *container.Stats) float64 { return s.CPU.Seconds() }),
	counter("container_cpu_user_seconds_total", "CPU time consumed in user mode, in seconds.", func(s *container.Stats) float64 { return s.UserCPU.Seconds() }),
	counter("container_cpu_system_seconds_total", "CPU time consumed in kernel mode, in seconds.", func(s *container.Stats) float64 { return s.SystemCPU.Seconds() }),
	counter("container_cpu_cfs_periods_total", "Number of CFS periods in which the CPU limit was enforced.", func(s *container.Stats) float64 { return float64(s.Periods) }),
	counter("container_cpu_cfs_throttled_periods_total", "Number of CFS periods in which the container was throttled.", func(s *container.Stats) float64 { return float64(s.ThrottledPeriods) }),
	counter("container_cpu_cfs_throttled_seconds_total", "Total time throttled, in seconds.", func(s *container.Stats) float64 { return s.Throttled.Seconds() }),
	gauge("container_memory_usage_bytes", "Memory usage in bytes, including reclaimable page cache.", func(s *container.Stats) float64 { return float64(s.Memory) }),
	gauge("container_memory_working_set_bytes", "Working set in bytes: memory usage minus inactive page cache.", func(s *container.Stats) float64 { return float64(s.WorkingSet) }),
	gauge("container_memory_rss", "Anonymous memory in bytes.", func(s *container.Stats) float64 { return float64(s.RSS) }),
	gauge("container_memory_cache", "Page cache in bytes.", func(s *container.Stats) float64 { return float64(s.Cache) }),
	gauge("container_memory_mapped_file", "Memory-mapped files in bytes.", func(s *container.Stats) float64 { return float64(s.Mapped) }),
	gauge("container_memory_swap", "Swap usage in bytes.", func(s *container.Stats) float64 { return float64(s.Swap) }),
	gauge("container_memory_max_usage_bytes", "Peak memory usage in bytes.", func(s *container.Stats) float64 { return float64(s.PeakMemory) }),
	counter("container_memory_failcnt", "Number of times that memory usage reached the limit.", func(s *container.Stats) float64 { return float64(s.LimitHits) }),
	counter("container_oom_events_total", "Number of processes killed by the OOM killer.", func(s *container.Stats) float64 { return float64(s.OOMKills) }),
	gauge("container_processes", "Number of processes and threads.", func(s *container.Stats) float64 { return float64(s.Processes) }),
	gauge("container_last_seen", "Time of the measurement, in seconds since the Unix epoch.", func(s *container.Stats) float64 { return seconds(s.At) }),
	gauge("container_spec_memory_limit_bytes", "Memory limit in bytes, or 0 if unlimited.", func(s *container.Stats) float64 { return float64(s.MemoryLimit) }),
}

var (
	startTimeSeries = gauge("container_start_time_seconds", "Container start time, in seconds since the Unix epoch.", func(s *container.Stats) float64 { return seconds(s.StartedAt) })
	cpuQuotaSeries  = gauge("container_spec_cpu_quota", "CPU quota per CFS period, in microseconds.", func(s *container.Stats) float64 { return float64(s.CPUQuota) })
	cpuPeriodSeries = gauge("container_spec_cpu_period", "Length of the CFS period, in microseconds.", func(s *container.Stats) float64 { return float64(s.CPUPeriod) })

	faultsDesc = cadvisorDesc("container_memory_failures_total", "Number of page faults.", "failure_type", "scope")
	coresDesc  = prometheus.NewDesc("machine_cpu_cores", "Number of logical CPUs of the node.", nil, nil)
	memoryDesc = prometheus.NewDesc("machine_memory_bytes", "Total memory of the node, in bytes.", nil, nil)
)

// diskMetrics are reported per block device, and linkMetrics per network interface.
var diskMetrics = []struct {
	*prometheus.Desc
	value func(container.DiskCounts) uint64
}{
	{cadvisorDesc("container_fs_reads_total", "Number of read operations on the device.", "device"), func(d container.DiskCounts) uint64 { return d.Reads }},
	{cadvisorDesc("container_fs_writes_total", "Number of write operations on the device.", "device"), func(d container.DiskCounts) uint64 { return d.Writes }},
	{cadvisorDesc("container_fs_reads_bytes_total", "Bytes read from the device.", "device"), func(d container.DiskCounts) uint64 { return d.ReadBytes }},
	{cadvisorDesc("container_fs_writes_bytes_total", "Bytes written to the device.", "device"), func(d container.DiskCounts) uint64 { return d.WrittenBytes }},
}

var linkMetrics = func() (all []linkSeries) {
	for suffix, value := range map[string]func(container.Traffic) uint64{
		"bytes_total":           func(t container.Traffic) uint64 { return t.Bytes },
		"packets_total":         func(t container.Traffic) uint64 { return t.Packets },
		"errors_total":          func(t container.Traffic) uint64 { return t.Errors },
		"packets_dropped_total": func(t container.Traffic) uint64 { return t.Dropped },
	} {
		all = append(all,
			linkSeries{cadvisorDesc("container_network_receive_"+suffix, "Receive counter of the pod's network interface.", "interface"), func(l container.Link) uint64 { return value(l.Received) }},
			linkSeries{cadvisorDesc("container_network_transmit_"+suffix, "Transmit counter of the pod's network interface.", "interface"), func(l container.Link) uint64 { return value(l.Sent) }})
	}
	return all
}()

type linkSeries struct {
	*prometheus.Desc
	value func(container.Link) uint64
}

// collectCadvisor emits the metrics of kubelet's /metrics/cadvisor.
func collectCadvisor(all []container.Stats, to chan<- prometheus.Metric) {
	put := func(d *prometheus.Desc, kind prometheus.ValueType, n float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, kind, n, labels...)
	}
	for i := range all {
		s := &all[i]
		labels := labelsOf(s)
		for _, metric := range cgroupMetrics {
			metric.emit(to, s, labels...)
		}
		if !s.StartedAt.IsZero() {
			startTimeSeries.emit(to, s, labels...)
		}
		if s.CPUQuota > 0 {
			cpuQuotaSeries.emit(to, s, labels...)
			cpuPeriodSeries.emit(to, s, labels...)
		}
		put(faultsDesc, prometheus.CounterValue, float64(s.PageFaults), labelsOf(s, "pgfault", "hierarchy")...)
		put(faultsDesc, prometheus.CounterValue, float64(s.MajorFaults), labelsOf(s, "pgmajfault", "hierarchy")...)
		for _, d := range s.Disks {
			for _, metric := range diskMetrics {
				put(metric.Desc, prometheus.CounterValue, float64(metric.value(d)), labelsOf(s, d.Device)...)
			}
		}
		for _, l := range s.Links {
			for _, metric := range linkMetrics {
				put(metric.Desc, prometheus.CounterValue, float64(metric.value(l)), labelsOf(s, l.Name)...)
			}
		}
		if s.Pod.UID == "" { // the node itself
			put(memoryDesc, prometheus.GaugeValue, float64(s.MemoryLimit))
		}
	}
	put(coresDesc, prometheus.GaugeValue, float64(runtime.NumCPU()))
}

func seconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }
