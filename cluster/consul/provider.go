package consul

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/cluster"

	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/internal/backoff"
)

const (
	backoffMin = 50 * time.Millisecond
	backoffMax = time.Second
	readWait   = 30 * time.Second      // the longest wait of a blocking query
	readEvery  = 50 * time.Millisecond // the pause between queries, which batches concurrent changes
)

// Provider implements [membership.Provider]. Consul's word suffices to add a member but not to remove one, because
// Consul also drops live nodes: while their Consul agent restarts, or when it has lost its data.
//
// The provider starts with the members that it last saved, and runs two loops that retry independently:
//
//   - register registers this node, and refreshes its check five times per TTL. It registers again if Consul no
//     longer knows the check, if the token has changed, or if watch signals selfUnlisted. It ignores that signal
//     for one TTL after a registration, because the listing may be older.
//   - watch waits for changes of the listing, and applies them to the view. A query from before an outage may never
//     return, so register signals recovered at its first success after a failure, and watch starts over.
//
// A member that is no longer listed as healthy is missing. The provider probes it with a TLS handshake, and removes
// it only if that fails. Otherwise it repeats the probe with backoff until the member is listed again. Probes wait
// for one TTL, in which nodes can register again, after a failed request, after a listing that is filtered or lacks
// this node, and when half of the cluster disappears together. While no listing arrives, no probe starts.
//
// publish passes each result to protoactor, to [Provider.Members] and to the saved list.
type Provider struct {
	consul *agentClient
	log    *slog.Logger

	cluster  *cluster.Cluster
	stop     context.CancelFunc
	running  sync.WaitGroup
	shutdown sync.Once

	selfUnlisted chan struct{} // signals that Consul does not list this node
	recovered    chan struct{} // signals that Consul responds again
	members      atomic.Pointer[[]membership.Member]
	servers      atomic.Pointer[[]string]

	firstResult      chan struct{} // closed once Consul has listed this node or a request has failed
	closeFirstResult func()

	publishing sync.Mutex          // keeps updates in order; lock it before mu
	topology   membership.Topology // guarded by publishing

	mu            sync.Mutex
	view          *view
	failures      map[string]error // the current error of each loop that is failing
	unlistedSince time.Time        // zero while Consul lists this node
	saveFailed    bool             // the last save failed and was logged
	hasWorked     bool             // Consul has listed this node
	failingSince  time.Time        // when failures last became non-empty
}

var _ membership.Provider = (*Provider)(nil)

// New validates the configuration. It sends no request.
func New(c Config) (*Provider, error) {
	a, err := newAgentClient(c)
	if err != nil {
		return nil, err
	}
	if c.Self.Node == "" || c.Self.Machine == "" || c.Self.Cluster == "" {
		return nil, fmt.Errorf("a member needs a node name, a machine ID and a cluster ID: %+v", c.Self)
	}
	p := &Provider{
		consul: a, log: c.Log, selfUnlisted: make(chan struct{}, 1), recovered: make(chan struct{}, 1), failures: map[string]error{},
	}
	p.firstResult = make(chan struct{})
	p.closeFirstResult = sync.OnceFunc(func() { close(p.firstResult) })
	p.members.Store(&[]membership.Member{c.Self})
	p.servers.Store(new([]string))
	return p, nil
}

// Members implements [membership.Provider].
func (p *Provider) Members() []membership.Member { return *p.members.Load() }

// Err returns the error that currently keeps this node from registering or from watching the members,
// or nil.
func (p *Provider) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failure()
}

// failure is Err for a caller that holds mu.
func (p *Provider) failure() error {
	return cmp.Or(p.failures[registering], p.failures[watching])
}

// StartMember implements [cluster.ClusterProvider]. It starts with the cached members, and does not
// wait for Consul.
func (p *Provider) StartMember(c *cluster.Cluster) error {
	host, port, err := c.ActorSystem.GetHostPort()
	if err != nil {
		return err
	}
	self := p.consul.config.Self
	self.Address = net.JoinHostPort(host, strconv.Itoa(port))
	p.cluster = c
	cached, err := loadCache(p.consul.config.Known)
	if err != nil {
		p.log.Warn("cannot read the saved member list", "error", err)
	}
	p.view = newView(record{Member: self, Life: c.ActorSystem.ID}, p.consul.config.TTL, cached)
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	p.publish()
	p.running.Go(func() { p.register(ctx, self) })
	p.running.Go(func() { p.watch(ctx) })
	return nil
}

// StartClient implements [cluster.ClusterProvider]. Client mode is not supported.
func (p *Provider) StartClient(*cluster.Cluster) error {
	return errors.New("client mode is not supported: every node must be a member")
}

// Shutdown implements [cluster.ClusterProvider]. A graceful shutdown deregisters this node, so that
// the others notice immediately. Only the first call has an effect.
func (p *Provider) Shutdown(graceful bool) (err error) {
	p.shutdown.Do(func() {
		if p.stop == nil {
			return // it has not started
		}
		p.stop()
		p.running.Wait()
		if graceful {
			err = p.consul.deregister(context.Background())
		}
	})
	return err
}

// The provider's loops.
const (
	registering = "register"
	watching    = "watch"
)

// recordResult stores the result of a loop's request, and logs the start and the end of a failure.
func (p *Provider) recordResult(part string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	previous := p.failures[part]
	if err == nil {
		delete(p.failures, part)
		if previous != nil {
			p.log.Info("Consul is reachable again", "part", part)
		}
		if previous != nil && part == registering {
			select {
			case p.recovered <- struct{}{}:
			default:
			}
		}
		return
	}
	p.view.markUnavailable()
	if len(p.failures) == 0 {
		p.failingSince = time.Now()
	}
	p.failures[part] = err
	p.closeFirstResult()
	if previous == nil {
		p.log.Warn("Consul request failed; keeping the current members and retrying",
			"part", part, "address", p.consul.config.Address, "error", err)
	}
}

// register keeps this node registered.
func (p *Provider) register(ctx context.Context, self membership.Member) {
	every := p.consul.config.TTL / 5
	var retryDelay time.Duration
	var registered time.Time // zero while unregistered
	for ctx.Err() == nil {
		var err error
		if registered.IsZero() {
			if err = p.consul.register(ctx, self, p.view.self.Life); err == nil {
				registered = time.Now()
			}
		} else if err = p.consul.refresh(ctx); errors.Is(err, errUnregistered) {
			registered = time.Time{}
			continue // not a failure, unless the registration fails too
		}
		if ctx.Err() != nil {
			return
		}
		p.recordResult(registering, err)
		wait := every
		if err != nil {
			retryDelay = backoff.Next(retryDelay, backoffMin, backoffMax)
			wait = max(retryDelay, every)
			if registered.IsZero() {
				wait = retryDelay
			}
		} else {
			retryDelay = 0
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		case <-p.selfUnlisted:
			if !registered.IsZero() && time.Since(registered) >= p.consul.config.TTL {
				registered = time.Time{}
			}
		}
	}
}

// watch keeps the view in sync with Consul.
func (p *Provider) watch(ctx context.Context) {
	var index uint64
	var retryDelay time.Duration
	for ctx.Err() == nil {
		response, err := p.read(ctx, index)
		if ctx.Err() != nil {
			return
		}
		wait := readEvery
		switch {
		case errors.Is(err, errRecovered):
			index = 0
		case err != nil:
			p.recordResult(watching, err)
			index = 0
			retryDelay = backoff.Next(retryDelay, backoffMin, backoffMax)
			wait = retryDelay
		default:
			p.recordResult(watching, p.checkComplete(response))
			retryDelay = 0
			// Consul's documentation requires clients to reset an index that decreases, and to use at least 1.
			if response.nextIndex < index {
				response.nextIndex = 0
			}
			index = max(response.nextIndex, 1)
			servers := response.serverAddresses()
			p.servers.Store(&servers)
			p.apply(ctx, response.records)
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}
}

// errRecovered cancels a query that was sent before an outage.
var errRecovered = errors.New("query canceled because Consul was unavailable")

// checkComplete returns an error if a listing is incomplete. The members that such a listing lacks are
// kept.
func (p *Provider) checkComplete(all listing) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case all.filteredByACLs:
		return p.consul.filteredError()
	case all.includesSelf:
		p.unlistedSince = time.Time{}
		return nil
	}
	// After Consul has lost its data, this node registers again and soon reappears.
	p.view.markUnavailable()
	if p.unlistedSince.IsZero() {
		p.unlistedSince = time.Now()
	}
	if p.failures[registering] == nil && time.Since(p.unlistedSince) >= listingTimeout {
		return p.consul.unlistedError()
	}
	return nil
}

// read waits for a change, but not beyond the next probe of a missing member.
func (p *Provider) read(ctx context.Context, index uint64) (listing, error) {
	p.mu.Lock()
	nextProbe := p.view.nextProbe()
	via := backendFor(len(p.view.members) + 1) // members excludes this node
	wait := readWait
	if len(p.view.missing) > 0 || !p.unlistedSince.IsZero() {
		wait = p.consul.config.TTL
	}
	p.mu.Unlock()
	if !nextProbe.IsZero() {
		if wait = min(wait, time.Until(nextProbe)); wait <= 0 {
			wait, index = readEvery, 0
		}
	}
	c, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-p.recovered:
			cancel(errRecovered)
		case <-c.Done():
		}
	}()
	all, err := p.consul.read(c, via, index, wait)
	if err != nil && errors.Is(context.Cause(c), errRecovered) {
		return listing{}, errRecovered
	}
	return all, err
}

// apply updates the view with Consul's records, publishes it, and starts the probes that are due.
func (p *Provider) apply(ctx context.Context, records []record) {
	p.mu.Lock()
	toProbe, warnings := p.view.update(time.Now(), records)
	selfListed, replaced := p.view.listed(records)
	if replaced {
		warnings = p.view.warnOnce(warnings, "another", "another agent is registered with this node's identity; check whether the data directory was copied, because each node needs its own")
	}
	p.mu.Unlock()
	for _, w := range warnings {
		p.log.Warn(w)
	}
	if selfListed {
		p.recordListed()
	} else {
		select {
		case p.selfUnlisted <- struct{}{}:
		default:
		}
	}
	p.publish()
	for _, r := range toProbe {
		p.running.Go(func() { p.probe(ctx, r) })
	}
}

// probe checks directly whether a missing member is alive.
func (p *Provider) probe(ctx context.Context, r record) {
	alive := p.isAlive(ctx, r.Member)
	if ctx.Err() != nil {
		return
	}
	p.mu.Lock()
	p.view.recordProbe(time.Now(), r, alive)
	p.mu.Unlock()
	if !alive {
		p.publish()
	}
}

func (p *Provider) isAlive(ctx context.Context, m membership.Member) bool {
	if p.consul.config.Client == nil {
		return false
	}
	ctx, cancel := p.consul.withRequestTimeout(ctx)
	defer cancel()
	d := tls.Dialer{Config: p.consul.config.Client(m)}
	conn, err := d.DialContext(ctx, "tcp", m.Address)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// publish makes the view's members the current ones.
func (p *Provider) publish() {
	p.publishing.Lock()
	defer p.publishing.Unlock()
	p.mu.Lock()
	all := p.view.all()
	members := make([]membership.Member, len(all))
	topology := make([]membership.Listed, len(all))
	for i, r := range all {
		members[i] = r.Member
		host, port, _ := splitPort(r.Address)
		topology[i] = membership.Listed{Member: &cluster.Member{Id: p.view.id(r), Host: host, Port: int32(port)}, Server: r.Is(membership.Server)}
	}
	p.mu.Unlock()
	if previous := p.members.Swap(&members); !slices.EqualFunc(*previous, members, membership.Member.Equal) {
		p.saveCache(all)
	}
	p.topology.Update(p.cluster, topology)
}
