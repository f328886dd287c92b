package server

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

const (
	healthCheckTimeout = 2 * time.Second
	// ednsRetryInterval is how long a resolver that rejected EDNS is queried without it. The
	// resolver may have been replaced by then.
	ednsRetryInterval = 15 * time.Minute
)

// rootQuestion distinguishes an unreachable resolver from a name that is slow to resolve, because
// resolvers answer or refuse it immediately.
var rootQuestion = question{name: ".", qtype: dns.TypeNS}

// upstream is one upstream resolver.
type upstream struct {
	addr     string // HOST:PORT
	checking atomic.Bool

	mu           sync.Mutex
	lastResponse time.Time
	failedCheck  time.Time // when the last failed health check began
	noEDNSUntil  time.Time
}

// query returns the resolver's response to q. It retries without EDNS if the resolver rejects
// that, as many home routers do (RFC 6891, section 7).
func (u *upstream) query(ctx context.Context, q question) (*dns.Msg, error) {
	request := q.message()
	if u.supportsEDNS() {
		request.SetEdns0(udpSize, q.dnssecOK)
	}
	m, err := exchange(ctx, u.addr, request)
	retry := err == nil && request.IsEdns0() != nil && rejectsFormat(m)
	if retry {
		m, err = exchange(ctx, u.addr, q.message())
	}
	if err != nil {
		return nil, fmt.Errorf("query %s: %w", u.addr, err)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.lastResponse = time.Now()
	if retry && !rejectsFormat(m) {
		u.noEDNSUntil = u.lastResponse.Add(ednsRetryInterval)
	}
	return m, nil
}

func rejectsFormat(m *dns.Msg) bool {
	return m.Rcode == dns.RcodeFormatError || m.Rcode == dns.RcodeNotImplemented || m.Rcode == dns.RcodeBadVers
}

func (u *upstream) supportsEDNS() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return time.Now().After(u.noEDNSUntil)
}

// unreachable reports whether the resolver has not responded to any query since a failed health
// check began. An error code counts as a response.
func (u *upstream) unreachable() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.failedCheck.After(u.lastResponse)
}

// checkHealth sends q in the background, unless a check is already running.
func (u *upstream) checkHealth(q question) {
	if u.checking.Swap(true) {
		return
	}
	go func() {
		defer u.checking.Store(false)
		ctx, cancel := context.WithTimeout(context.Background(), healthCheckTimeout)
		defer cancel()
		start := time.Now()
		if _, err := u.query(ctx, q); err != nil {
			u.mu.Lock()
			defer u.mu.Unlock()
			u.failedCheck = start
		}
	}()
}
