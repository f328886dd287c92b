package crashes

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	totalDesc   = prometheus.NewDesc("troupe_agent_crashes_total", "Unplanned exits of the agent, by cause.", []string{"cause"}, nil)
	lastDesc    = prometheus.NewDesc("troupe_agent_last_crash_timestamp_seconds", "Time of the agent's last unplanned exit, or 0.", nil, nil)
	loopingDesc = prometheus.NewDesc("troupe_agent_crash_looping", "1 while the agent is crashing repeatedly.", nil, nil)
)

// Describe implements [prometheus.Collector].
func (h History) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(h, to) }

// Collect implements [prometheus.Collector].
func (h History) Collect(to chan<- prometheus.Metric) {
	for _, cause := range []Cause{Panic, Failure, Killed, Hung} {
		to <- prometheus.MustNewConstMetric(totalDesc, prometheus.CounterValue, float64(h.Counts[cause]), string(cause))
	}
	var last, looping float64
	if !h.Last.Time.IsZero() {
		last = float64(h.Last.Time.Unix())
	}
	if h.IsLooping(time.Now()) {
		looping = 1
	}
	to <- prometheus.MustNewConstMetric(lastDesc, prometheus.GaugeValue, last)
	to <- prometheus.MustNewConstMetric(loopingDesc, prometheus.GaugeValue, looping)
}
