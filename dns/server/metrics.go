package server

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"
)

// metrics use CoreDNS's names, so that Kubernetes dashboards work. A query costs two atomic
// additions: durations are sampled, and labels are built only for a scrape.
type metrics struct {
	queries   [2][len(types)]atomic.Uint64 // by protocol, and by type
	responses [2][rcodes]atomic.Uint64     // by zone, and by response code
	durations [2]prometheus.Histogram
	cache     [2]atomic.Uint64 // misses and hits
	panics    atomic.Uint64
}

// rcodes is the number of response codes that fit in the header, plus BADVERS.
const rcodes = 17

// types are the query types that have their own label value. The first stands for all others.
var types = [...]uint16{dns.TypeNone, dns.TypeA, dns.TypeAAAA, dns.TypeSRV, dns.TypePTR, dns.TypeCNAME, dns.TypeTXT, dns.TypeMX, dns.TypeNS, dns.TypeSOA, dns.TypeHTTPS}

var (
	protocols = [2]string{"tcp", "udp"}
	zones     = [2]string{".", "cluster"}

	queriesDesc   = desc("dns_requests_total", "DNS queries, by protocol and type.", "proto", "type")
	responsesDesc = desc("dns_responses_total", "DNS responses, by response code. The zone is cluster for cluster names, and . for names forwarded to upstream resolvers.", "zone", "rcode")
	hitsDesc      = desc("cache_hits_total", "Forwarded queries answered from the cache.")
	missesDesc    = desc("cache_misses_total", "Queries sent to upstream resolvers because the cache had no response.")
	panicsDesc    = desc("panics_total", "Queries that caused a panic in the agent.")
)

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("coredns_"+name, help, labels, nil)
}

func newMetrics() *metrics {
	c := &metrics{}
	for i, zone := range zones {
		c.durations[i] = prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "coredns_dns_request_duration_seconds", Help: "Time taken to answer a DNS query. Every 16th query is sampled.", ConstLabels: prometheus.Labels{"zone": zone},
			Buckets: prometheus.ExponentialBuckets(0.00025, 4, 8),
		})
	}
	return c
}

func boolIndex(b bool) int {
	if b {
		return 1
	}
	return 0
}

// sampleEvery is the number of queries per duration sample.
const sampleEvery = 16

// countQuery counts a query. It returns the current time if the query is sampled, and zero
// otherwise.
func (c *metrics) countQuery(q *dns.Msg, udp bool) (start time.Time) {
	kind := 0
	if len(q.Question) == 1 {
		kind = max(0, slices.Index(types[:], q.Question[0].Qtype))
	}
	count := c.queries[boolIndex(udp)][kind].Add(1)
	if count%sampleEvery == 1 {
		return time.Now()
	}
	return time.Time{}
}

// countResponse counts a response, and records its duration if start is set.
func (c *metrics) countResponse(m *dns.Msg, start time.Time) {
	zone := boolIndex(m.Authoritative) // only responses for cluster names are authoritative
	c.responses[zone][min(m.Rcode, rcodes-1)].Add(1)
	if !start.IsZero() {
		c.durations[zone].Observe(time.Since(start).Seconds())
	}
}

// Describe implements [prometheus.Collector].
func (s *Server) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(s, to) }

// Collect implements [prometheus.Collector].
func (s *Server) Collect(to chan<- prometheus.Metric) {
	c := s.metrics
	count := func(d *prometheus.Desc, n *atomic.Uint64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n.Load()), labels...)
	}
	for p, protocol := range protocols {
		for t, kind := range types {
			name := "other"
			if t > 0 {
				name = dns.TypeToString[kind]
			}
			if c.queries[p][t].Load() > 0 || kind == dns.TypeA { // the series for type A always exist
				count(queriesDesc, &c.queries[p][t], protocol, name)
			}
		}
	}
	for z, zone := range zones {
		for code := range c.responses[z] {
			if c.responses[z][code].Load() > 0 || code == dns.RcodeSuccess || code == dns.RcodeServerFailure {
				count(responsesDesc, &c.responses[z][code], zone, dns.RcodeToString[code])
			}
		}
		c.durations[z].Collect(to)
	}
	count(missesDesc, &c.cache[0])
	count(hitsDesc, &c.cache[1])
	count(panicsDesc, &c.panics)
}
