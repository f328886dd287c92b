package netproxy

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// Measured is a [Table] with Prometheus metrics. Metrics that kube-proxy also has use its names.
type Measured struct {
	Table
	*totals
	rules, elements atomic.Int64 // the current size of this table
}

// totals are shared by the tables of a node.
type totals struct {
	tables        []*Measured
	syncDuration  prometheus.Histogram
	failures      prometheus.Counter
	lastSyncNanos atomic.Int64
}

var (
	rulesDesc    = prometheus.NewDesc("troupe_service_rules", "Number of nftables rules that forward Service traffic on this node.", nil, nil)
	elementsDesc = prometheus.NewDesc("troupe_service_elements", "Number of Service frontends and backends in the nftables maps.", nil, nil)
	lastDesc     = prometheus.NewDesc("kubeproxy_sync_proxy_rules_last_timestamp_seconds", "Time of the last change to the Service rules.", nil, nil)
)

// Measure wraps t with metrics.
func Measure(t Table) *Measured {
	all := &totals{
		syncDuration: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "kubeproxy_sync_proxy_rules_duration_seconds", Help: "Time taken by each transaction that changes the Service rules.",
			Buckets: prometheus.ExponentialBuckets(0.001, 4, 8),
		}),
		failures: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "kubeproxy_sync_proxy_rules_nftables_sync_failures_total", Help: "Transactions that the kernel rejected.",
		}),
	}
	return all.Add(t)
}

// Add measures another table, whose figures count towards the same metrics. Call it before registering them.
func (all *totals) Add(t Table) *Measured {
	m := &Measured{Table: t, totals: all}
	all.tables = append(all.tables, m)
	return m
}

// Read implements [Table].
func (m *Measured) Read(ctx context.Context) (ruleset.Rules, error) {
	all, err := m.Table.Read(ctx)
	if err == nil {
		rules := 0
		for _, c := range all.Chains {
			rules += len(c.Rules)
		}
		m.rules.Store(int64(rules))
		m.elements.Store(int64(len(all.Elements)))
	}
	return all, err
}

// Change implements [Table].
func (m *Measured) Change(ctx context.Context, c ruleset.Change) error {
	begun := time.Now()
	err := m.Table.Change(ctx, c)
	m.syncDuration.Observe(time.Since(begun).Seconds())
	if err != nil {
		m.failures.Inc()
		return err
	}
	m.lastSyncNanos.Store(time.Now().UnixNano())
	// Each edit has an old value (Was) and a new one (Is). nil means absent.
	rules, elements := 0, 0
	for _, e := range c.Chains {
		if e.Is != nil {
			rules += len(e.Is.Rules)
		}
		if e.Was != nil {
			rules -= len(e.Was.Rules)
		}
	}
	for _, e := range c.Elements {
		if e.Is != nil {
			elements++
		}
		if e.Was != nil {
			elements--
		}
	}
	m.rules.Add(int64(rules))
	m.elements.Add(int64(elements))
	return nil
}

// Describe implements [prometheus.Collector].
func (m *Measured) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(m, to) }

// Collect implements [prometheus.Collector].
func (m *Measured) Collect(to chan<- prometheus.Metric) {
	var rules, elements int64
	for _, t := range m.tables {
		rules += t.rules.Load()
		elements += t.elements.Load()
	}
	to <- prometheus.MustNewConstMetric(rulesDesc, prometheus.GaugeValue, float64(rules))
	to <- prometheus.MustNewConstMetric(elementsDesc, prometheus.GaugeValue, float64(elements))
	to <- prometheus.MustNewConstMetric(lastDesc, prometheus.GaugeValue, float64(m.lastSyncNanos.Load())/1e9)
	m.syncDuration.Collect(to)
	m.failures.Collect(to)
}
