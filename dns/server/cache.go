package server

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/miekg/dns"
)

const (
	// maxTTL matches "cache 30" in Kubernetes' usual Corefile, so that upstream changes reach pods quickly.
	maxTTL = 30 * time.Second
	// maxFallbackTTL is shorter, because a fallback resolver may not know internal names.
	maxFallbackTTL = 5 * time.Second
	// serverFailureTTL shields resolvers from clients that retry in a loop (RFC 9520, section 3.2).
	serverFailureTTL = time.Second

	cacheBytes = 16 << 20
	// overhead is the approximate size of an entry without its records, in bytes.
	overhead = 512
)

// question holds the parts of a query that are forwarded. It is the cache key.
type question struct {
	name                                          string // canonical
	qtype                                         uint16
	dnssecOK, checkingDisabled, authenticatedData bool // the DNSSEC flags
}

// message returns a query with a random ID and without EDNS.
func (q question) message() *dns.Msg {
	m := new(dns.Msg).SetQuestion(q.name, q.qtype)
	m.CheckingDisabled, m.AuthenticatedData = q.checkingDisabled, q.authenticatedData
	return m
}

// response is an upstream response. The message is shared and must not be modified.
type response struct {
	*dns.Msg
	age time.Duration // time spent in the cache
}

// records copies a section for a client, with the remaining TTLs and the client's spelling of name.
func (r *response) records(section []dns.RR, name string) []dns.RR {
	var out []dns.RR
	for _, record := range section {
		if isHopByHop(record) {
			continue
		}
		record = dns.Copy(record)
		h := record.Header()
		h.Ttl -= min(uint32(r.age/time.Second), h.Ttl)
		if strings.EqualFold(h.Name, name) {
			h.Name = name
		}
		out = append(out, record)
	}
	return out
}

// isHopByHop reports whether r concerns only the exchange with the upstream resolver.
func isHopByHop(r dns.RR) bool {
	t := r.Header().Rrtype
	return t == dns.TypeOPT || t == dns.TypeTSIG || t == dns.TypeSIG
}

// cache holds responses until they expire. When it is full, it evicts the least recently used.
type cache struct {
	mu      sync.Mutex
	entries *simplelru.LRU[question, entry]
	bytes   int
}

type entry struct {
	m               *dns.Msg
	stored, expires time.Time
	bytes           int
}

func newCache() *cache {
	c := &cache{}
	// The byte limit is always reached before this limit on entries.
	entries, err := simplelru.NewLRU(cacheBytes/overhead, func(_ question, e entry) { c.bytes -= e.bytes })
	if err != nil {
		panic(err) // the size is positive
	}
	c.entries = entries
	return c
}

// get returns the response to q, unless it has expired.
func (c *cache) get(q question, now time.Time) (*response, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.entries.Get(q)
	if !ok {
		return nil, false
	}
	if !now.Before(e.expires) {
		c.entries.Remove(q)
		return nil, false
	}
	return &response{e.m, max(0, now.Sub(e.stored))}, true
}

func (c *cache) put(q question, m *dns.Msg, now time.Time) {
	ttl := cacheTTL(m, q.qtype)
	if ttl <= 0 {
		return
	}
	e := entry{m, now, now.Add(ttl), overhead + m.Len()}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries.Remove(q) // unlike Add, this subtracts an old entry from c.bytes
	c.entries.Add(q, e)
	c.bytes += e.bytes
	for c.bytes > cacheBytes {
		c.entries.RemoveOldest() // the eviction callback lowers c.bytes
	}
}

// dataRecords returns the records of all sections whose TTL field is a time to live.
func dataRecords(m *dns.Msg) []dns.RR {
	return slices.DeleteFunc(slices.Concat(m.Answer, m.Ns, m.Extra), isHopByHop)
}

// findSOA returns the SOA record of a negative response, or nil.
func findSOA(m *dns.Msg) *dns.SOA {
	for _, r := range m.Ns {
		if soa, ok := r.(*dns.SOA); ok {
			return soa
		}
	}
	return nil
}

// limitTTLs lowers the TTLs in m, so that the limit also applies to the caches of clients.
func limitTTLs(m *dns.Msg, limit time.Duration) {
	for _, r := range dataRecords(m) {
		r.Header().Ttl = min(r.Header().Ttl, uint32(limit/time.Second))
	}
}

// cacheTTL returns how long m may be cached. A negative response needs an SOA record, also at the
// end of a CNAME chain (RFC 2308, section 5).
func cacheTTL(m *dns.Msg, qtype uint16) time.Duration {
	if m.Rcode == dns.RcodeServerFailure {
		return serverFailureTTL
	}
	if isFailure(m) {
		return 0
	}
	ttl := maxTTL
	hasType := func(r dns.RR) bool { return r.Header().Rrtype == qtype || qtype == dns.TypeANY }
	if m.Rcode == dns.RcodeNameError || !slices.ContainsFunc(m.Answer, hasType) {
		soa := findSOA(m)
		if soa == nil {
			return 0
		}
		ttl = min(ttl, time.Duration(soa.Minttl)*time.Second)
	}
	for _, r := range dataRecords(m) {
		ttl = min(ttl, time.Duration(r.Header().Ttl)*time.Second)
	}
	return ttl
}
