package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

const (
	// patience is how long a question may take: less than clients wait, which
	// else ask again what is still being asked.
	patience = 4500 * time.Millisecond
	// tryTimeout is how long one resolver has.
	tryTimeout = 1500 * time.Millisecond
	tries      = 3
	// waitersMax are the questions that wait for other resolvers at once;
	// further ones fail.
	waitersMax = 2000
	// loopRest is how long a resolver that leads back here is not asked.
	loopRest = 30 * time.Second
	// probeRest is how long after one probe of a resolver there is no other.
	probeRest = time.Second
	// plainRest is how long a resolver that knows no EDNS is asked without it: it
	// may be another program by then.
	plainRest = 15 * time.Minute
)

var (
	errBusy  = errors.New("too many queries are in flight")
	errNone  = errors.New("the host has no upstream resolver other than the cluster DNS")
	errLoop  = errors.New("forwarding loop: the resolver forwards to the cluster DNS")
	errOther = errors.New("the response does not match the query")
)

// upstream asks the machine's own resolvers.
//
// One of them may forward to this server, and a question would go round for
// ever. It cannot here: the same question is under way once, and one that comes
// in again waits for the first. That a question comes in again from elsewhere
// than a pod while it is under way is a reason to look whether there is such a
// loop: the resolver is asked for a name made up for it, below the name in
// question, and leads back here if that comes in. Then what it asks of us fails
// at once, so that it answers us the same, and it is not asked for a while.
type upstream struct {
	config  Config
	cache   *cache
	metrics *metrics
	waiting chan struct{} // a place for each question that waits
	routes  atomic.Pointer[routes]

	mu      sync.Mutex
	flights map[question]*flight
	probes  map[string]string    // names made up → resolvers that were asked for them
	probed  map[string]time.Time // resolvers → the last time
	looping map[string]time.Time // resolvers → until when they are not asked
	plain   map[string]time.Time // resolvers → until when they are asked without EDNS
}

// flight is one question that is being asked.
type flight struct {
	server string        // that is being asked
	looped chan struct{} // closed when that leads back here
	done   chan struct{} // closed when the rest is said
	answer *response
	err    error
}

func newUpstream(c Config, metrics *metrics) *upstream {
	u := &upstream{
		config: c, metrics: metrics, cache: newCache(), waiting: make(chan struct{}, waitersMax),
		flights: map[question]*flight{}, probes: map[string]string{}, probed: map[string]time.Time{}, looping: map[string]time.Time{},
		plain: map[string]time.Time{},
	}
	u.routes.Store(newRoutes(c.Upstreams, nil))
	return u
}

// resolve finds what other resolvers say.
func (u *upstream) resolve(ctx context.Context, q question, from netip.Addr) (*response, error) {
	r, ok := u.cache.get(q, time.Now())
	u.metrics.cache[boolIndex(ok)].Add(1)
	if ok {
		return r, nil
	}
	select {
	case u.waiting <- struct{}{}:
		defer func() { <-u.waiting }()
	default:
		return nil, errBusy
	}
	if u.came(q.name) {
		return nil, errLoop
	}
	f, looped := u.join(q, !u.config.Clients.Contains(from))
	select {
	case <-f.done:
		return f.answer, f.err
	case <-looped:
		return nil, errLoop
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// join is the flight of a question, which begins unless it is under way. To
// somebody who joins it and may be where it went, looped says that he is.
func (u *upstream) join(q question, foreign bool) (f *flight, looped <-chan struct{}) {
	u.mu.Lock()
	defer u.mu.Unlock()
	f = u.flights[q]
	if f == nil {
		f = &flight{done: make(chan struct{})}
		u.flights[q] = f
		go u.fly(q, f)
		return f, nil
	}
	if !foreign || f.server == "" {
		return f, nil
	}
	if now := time.Now(); now.Sub(u.probed[f.server]) > probeRest {
		u.probed[f.server] = now
		go u.probe(q, f.server)
	}
	return f, f.looped
}

// fly asks, and tells those who wait.
func (u *upstream) fly(q question, f *flight) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	r := u.routes.Load().find(q.name)
	m, err := u.ask(ctx, r, q, func(server string) {
		u.mu.Lock()
		defer u.mu.Unlock()
		f.server, f.looped = server, make(chan struct{})
	})
	u.tell(r, err)
	now := time.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	f.answer, f.err = &response{m, q.name, now, now}, err
	defer close(f.done) // last: who is answered may ask again at once
	if u.flights[q] != f {
		return // forgotten meanwhile
	}
	delete(u.flights, q)
	r.outcomes = r.outcomes.with(q.name, m, now)
	if err == nil {
		u.cache.put(q, m, now)
	}
}

// forget lets everybody who asks from now on be told anew.
func (u *upstream) forget() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.cache.forget()
	clear(u.flights)
	clear(u.probed)
	clear(u.looping)
	clear(u.plain)
	for _, r := range *u.routes.Load() {
		r.outcomes = nil
	}
}

// ask asks one resolver after the other, the one first that answered last.
func (u *upstream) ask(ctx context.Context, r *route, q question, asks func(server string)) (m *dns.Msg, err error) {
	servers := u.servers(r)
	if len(servers) == 0 {
		return nil, errNone
	}
	first := r.first.Load()
	var failed []error
	for i := range uint32(max(tries, len(servers))) {
		if ctx.Err() != nil {
			break
		}
		at := (first + i) % uint32(len(servers))
		asks(servers[at])
		answer, err := u.exchange(ctx, servers[at], q)
		switch {
		case err != nil:
			failed = append(failed, fmt.Errorf("query %s: %w", servers[at], err))
		case answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError:
			m = answer // another one may know
			if int(i) >= len(servers)-1 {
				return m, nil
			}
		default:
			r.first.Store(at)
			return answer, nil
		}
	}
	if m != nil {
		return m, nil
	}
	return nil, errors.Join(failed...)
}

// servers are those that may be asked.
func (u *upstream) servers(r *route) []string {
	own, now := []string{u.config.Addr.String(), netip.AddrPortFrom(u.config.Addr.Addr(), 53).String()}, time.Now()
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.servers()), func(server string) bool {
		return slices.Contains(own, server) || now.Before(u.looping[server])
	})
}

// exchange asks one resolver, without EDNS if it does not know that: many in
// cheap routers refuse every question that has it (RFC 6891, section 7).
func (u *upstream) exchange(ctx context.Context, server string, q question) (*dns.Msg, error) {
	u.mu.Lock()
	plain := time.Now().Before(u.plain[server])
	u.mu.Unlock()
	answer, err := exchange(ctx, server, q, plain)
	if plain || err != nil || !misunderstood(answer) {
		return answer, err
	}
	if answer, err = exchange(ctx, server, q, true); err != nil || misunderstood(answer) {
		return answer, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.plain[server] = time.Now().Add(plainRest)
	return answer, nil
}

// misunderstood tells the answers to what a resolver could not read.
func misunderstood(m *dns.Msg) bool {
	return m.Rcode == dns.RcodeFormatError || m.Rcode == dns.RcodeNotImplemented || m.Rcode == dns.RcodeBadVers
}

// exchange asks one resolver once: over TCP if the answer is too long for UDP.
func exchange(ctx context.Context, server string, q question, plain bool) (*dns.Msg, error) {
	m := new(dns.Msg).SetQuestion(q.name, q.qtype)
	m.CheckingDisabled = q.cd
	if !plain {
		m.SetEdns0(udpSize, q.do)
	}
	for _, network := range []string{"udp", "tcp"} {
		c := dns.Client{Net: network, Timeout: tryTimeout, UDPSize: udpSize}
		answer, _, err := c.ExchangeContext(ctx, m, server)
		switch {
		case err != nil:
			return nil, err
		case misunderstood(answer): // which may have no question
			return answer, nil
		case len(answer.Question) != 1 || answer.Question[0].Qtype != q.qtype || !strings.EqualFold(answer.Question[0].Name, q.name):
			return nil, errOther
		case !answer.Truncated:
			return answer, nil
		}
	}
	return nil, errors.New("the response is truncated over TCP as well")
}

// tell logs when no resolver answers any more, and when one does again.
func (u *upstream) tell(r *route, err error) {
	switch {
	case err != nil && !r.failing.Swap(true):
		u.config.Log.Warn("cannot resolve names outside the cluster", slog.String("domain", r.domain), slog.Any("error", err))
	case err == nil && r.failing.Swap(false):
		u.config.Log.Info("names outside the cluster resolve again", slog.String("domain", r.domain))
	}
}

// probe asks a resolver for a name that nobody else asks for.
func (u *upstream) probe(q question, server string) {
	name := fmt.Sprintf("%016x.%s", rand.Uint64(), q.name)
	if _, ok := dns.IsDomainName(name); !ok {
		return // it is too long with it
	}
	u.mu.Lock()
	u.probes[name] = server
	u.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), tryTimeout)
	defer cancel()
	_, _ = u.exchange(ctx, server, question{name: name, qtype: q.qtype}) // what comes in meanwhile is the answer
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.probes, name)
}

// came tells whether a name is a probe that has come back.
func (u *upstream) came(name string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	server, ok := u.probes[name]
	if !ok {
		return false
	}
	delete(u.probes, name)
	u.looping[server] = time.Now().Add(loopRest)
	u.config.Log.Warn("DNS forwarding loop: an upstream resolver forwards to the cluster DNS and is skipped for a while; configure it to forward only the cluster domain",
		slog.String("resolver", server), slog.Duration("for", loopRest))
	for _, f := range u.flights {
		if f.server != server {
			continue
		}
		select {
		case <-f.looped: // said already
		default:
			close(f.looped)
		}
	}
	return true
}
