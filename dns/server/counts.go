package server

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"
)

// counts are what was asked and answered. They have the names that CoreDNS gives
// them, which Kubernetes' dashboards know. An answer costs two additions: the clock is
// read for some of them alone, and text is made when somebody reads.
type counts struct {
	asked    [2][len(types)]atomic.Uint64 // by protocol, and by type
	answered [2][rcodes]atomic.Uint64     // from the zone or by others, and by code
	took     [2]prometheus.Histogram
	cache    [2]atomic.Uint64 // misses and hits
	panics   atomic.Uint64
}

// rcodes are those that stand in a message's header, and BADVERS.
const rcodes = 17

// types are told from each other; the first is all the rest.
var types = [...]uint16{dns.TypeNone, dns.TypeA, dns.TypeAAAA, dns.TypeSRV, dns.TypePTR, dns.TypeCNAME, dns.TypeTXT, dns.TypeMX, dns.TypeNS, dns.TypeSOA, dns.TypeHTTPS}

var (
	protocols = [2]string{"tcp", "udp"}
	zones     = [2]string{".", "cluster"}

	askedDesc    = desc("dns_requests_total", "DNS queries, by protocol and type.", "proto", "type")
	answeredDesc = desc("dns_responses_total", "DNS responses, by response code. The zone is cluster for cluster names, and . for names forwarded to upstream resolvers.", "zone", "rcode")
	hitsDesc     = desc("cache_hits_total", "Forwarded queries answered from the cache.")
	missesDesc   = desc("cache_misses_total", "Queries sent to upstream resolvers because the cache had no response.")
	panicsDesc   = desc("panics_total", "Queries that caused a panic in the agent.")
)

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("coredns_"+name, help, labels, nil)
}

func newCounts() *counts {
	c := &counts{}
	for i, zone := range zones {
		c.took[i] = prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "coredns_dns_request_duration_seconds", Help: "Time taken to answer a DNS query. Every 16th query is sampled.", ConstLabels: prometheus.Labels{"zone": zone},
			Buckets: prometheus.ExponentialBuckets(0.00025, 4, 8),
		})
	}
	return c
}

func which(is bool) int {
	if is {
		return 1
	}
	return 0
}

// timed is how many questions there are to one whose answer is timed.
const timed = 16

// ask counts a question. begun is not zero if its answer is to be timed.
func (c *counts) ask(q *dns.Msg, udp bool) (begun time.Time) {
	kind := 0
	if len(q.Question) == 1 {
		kind = max(0, slices.Index(types[:], q.Question[0].Qtype))
	}
	if c.asked[which(udp)][kind].Add(1)%timed == 1 {
		return time.Now()
	}
	return begun
}

// answer counts an answer.
func (c *counts) answer(m *dns.Msg, begun time.Time) {
	zone := which(m.Authoritative)
	c.answered[zone][min(m.Rcode, rcodes-1)].Add(1)
	if !begun.IsZero() {
		c.took[zone].Observe(time.Since(begun).Seconds())
	}
}

// Describe implements [prometheus.Collector].
func (s *Server) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(s, to) }

// Collect implements [prometheus.Collector].
func (s *Server) Collect(to chan<- prometheus.Metric) {
	c := s.counts
	count := func(d *prometheus.Desc, n *atomic.Uint64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n.Load()), labels...)
	}
	for p, protocol := range protocols {
		for t, kind := range types {
			name := "other"
			if t > 0 {
				name = dns.TypeToString[kind]
			}
			if c.asked[p][t].Load() > 0 || t == 1 { // those that everybody asks for are there from the beginning
				count(askedDesc, &c.asked[p][t], protocol, name)
			}
		}
	}
	for z, zone := range zones {
		for code := range c.answered[z] {
			if c.answered[z][code].Load() > 0 || code == dns.RcodeSuccess || code == dns.RcodeServerFailure {
				count(answeredDesc, &c.answered[z][code], zone, dns.RcodeToString[code])
			}
		}
		c.took[z].Collect(to)
	}
	count(missesDesc, &c.cache[0])
	count(hitsDesc, &c.cache[1])
	count(panicsDesc, &c.panics)
}
