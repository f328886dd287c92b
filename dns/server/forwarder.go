package server

import (
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/internal/usage"
)

// maxWaiting limits the queries that wait for one domain's resolvers. One client can take half. Further queries fail.
const maxWaiting = 2000

var errBusy = errors.New("too many queries are in flight")

// forwarder resolves the names of one domain: from the cache, by joining an identical query that
// is in flight, or with [queryInOrder].
type forwarder struct {
	domain     string
	configured []string    // the resolvers' addresses, for reports
	upstreams  []*upstream // in order of preference, without this server itself
	cache      *cache
	metrics    *metrics
	log        *slog.Logger
	loops      loopDetector
	waiting    usage.Ledger[netip.Addr, int] // queries, by client
	failing    atomic.Bool                   // no resolver responded to the latest query

	mu       sync.Mutex
	flights  map[question]*flight
	outcomes outcomes // the latest results, for Server.FailingUpstreams
}

// flight is a forwarded query, shared by all clients that have the same question.
type flight struct {
	unprobed atomic.Pointer[upstream] // the resolver queried last, until it is probed for a loop
	looped   chan struct{}            // closed when the resolver turns out to forward the name back to this server
	loopOnce sync.Once

	done     chan struct{} // closed when response or err is set
	response *response
	err      error
}

func (f *flight) setLooped() { f.loopOnce.Do(func() { close(f.looped) }) }

// resolve returns the upstream response to q within forwardTimeout. If a resolver forwards q back to this server,
// the returned query joins the original one, and both would wait until the timeout. resolve therefore sends that
// resolver a probe, a random subdomain of the name. If the probe arrives here, the returned query fails with
// errLoop.
func (f *forwarder) resolve(q question, client netip.Addr, fromPod bool) (*response, error) {
	cached, hit := f.cache.get(q, time.Now())
	f.metrics.cache[boolIndex(hit)].Add(1)
	if hit {
		return cached, nil
	}
	if f.loops.receiveProbe(q.name, f.log) {
		return nil, errLoop
	}
	if !f.waiting.TryAcquire(client, 1, usage.Limit[int]{Pool: maxWaiting}) {
		return nil, errBusy
	}
	defer f.waiting.Release(client, 1)
	shared, joined := f.joinOrStart(q)
	var looped <-chan struct{}
	if joined && !fromPod { // the client may be the upstream resolver, sending this server's own query back
		looped = shared.looped
		if u := shared.unprobed.Swap(nil); u != nil {
			go f.loops.sendProbe(u, q, shared.setLooped)
		}
	}
	select {
	case <-shared.done:
		return shared.response, shared.err
	case <-looped:
		return nil, errLoop
	}
}

func (f *forwarder) joinOrStart(q question) (shared *flight, joined bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	shared, joined = f.flights[q]
	if !joined {
		shared = &flight{done: make(chan struct{}), looped: make(chan struct{})}
		f.flights[q] = shared
		go f.forward(q, shared)
	}
	return shared, joined
}

// forward queries the resolvers and completes the flight.
func (f *forwarder) forward(q question, shared *flight) {
	defer close(shared.done) // last, because a client may repeat its query immediately
	result := queryInOrder(f.upstreams, q, shared.unprobed.Store)
	now := time.Now()
	shared.err = result.err
	if result.err == nil {
		limit := maxTTL
		if result.upstream != f.upstreams[0] { // a fallback resolver has answered
			limit = maxFallbackTTL
		}
		limitTTLs(result.response, limit)
		f.cache.put(q, result.response, now)
		shared.response = &response{Msg: result.response}
	}
	f.logTransition(result.err)
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.flights, q)
	f.outcomes = f.outcomes.with(q.name, result.response, now)
}

// logTransition logs when the resolvers stop responding, and when they recover.
func (f *forwarder) logTransition(err error) {
	switch {
	case err != nil && !f.failing.Swap(true):
		f.log.Warn("cannot resolve names outside the cluster", "domain", f.domain, "error", err)
	case err == nil && f.failing.Swap(false):
		f.log.Info("names outside the cluster resolve again", "domain", f.domain)
	}
}
