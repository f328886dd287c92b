package server

import (
	"hash/maphash"
	"math"
	"net/netip"
	"strconv"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// maxBuckets bounds a namespace's rate limit counters. Beyond it, a new client replaces a random one.
const maxBuckets = 20_000

var bucketSeed = maphash.MakeSeed()

// bucketKey separates the Ingresses that share a filter, and outlasts updates that keep the rate.
type bucketKey struct {
	chain    string // the filter list of the matched rule, which identifies its Ingress
	filter   string // the ID of the rate limit filter
	source   string // the client's address or subnet, or a header's value
	interval time.Duration
	burst    int
}

// bucketSet holds the token buckets of one namespace.
type bucketSet struct {
	mu     sync.Mutex
	byHash map[uint64]*rate.Limiter
}

func (s *bucketSet) get(key bucketKey) *rate.Limiter {
	hash := maphash.Comparable(bucketSeed, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if bucket := s.byHash[hash]; bucket != nil {
		return bucket
	}
	if s.byHash == nil {
		s.byHash = map[uint64]*rate.Limiter{}
	}
	for victim := range s.byHash { // map order is random
		if len(s.byHash) < maxBuckets {
			break
		}
		delete(s.byHash, victim)
	}
	s.byHash[hash] = rate.NewLimiter(rate.Every(key.interval), key.burst)
	return s.byHash[hash]
}

// rateLimitSubnet returns the IPv6 addresses that share a rate limit with addr. A client has a whole
// /64, except for a pod, which shares its /64 with the other pods of its node.
func rateLimitSubnet(addr netip.Addr, clusterRanges []netip.Prefix) netip.Prefix {
	if contains(clusterRanges, addr) {
		return netip.PrefixFrom(addr, 128)
	}
	return netip.PrefixFrom(addr, 64).Masked()
}

func limitRate(id string, spec *table.RateLimit) filter {
	retryAfter := strconv.Itoa(int(math.Ceil(spec.Interval.Seconds())))
	return func(x *exchange) bool {
		key := bucketKey{x.rule.Chain, id, x.client.addrText(), spec.Interval, spec.Burst}
		switch {
		case spec.Header == "Host":
			key.source = x.host
		case spec.Header != "":
			key.source = x.header.Get(spec.Header)
		case x.client.addr.Is6():
			key.source = rateLimitSubnet(x.client.addr, x.table.settings.ClusterRanges).String()
		}
		if x.comesFrom(spec.Exempt) || x.tenant.buckets.get(key).Allow() {
			return true
		}
		x.w.Header().Set("Retry-After", retryAfter)
		x.refusal = outcome.RateLimited
		return x.refuse(spec.Status)
	}
}
