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
)

const (
	backoffMin = 50 * time.Millisecond
	backoffMax = time.Second
	readWait   = 30 * time.Second      // a question for news that there is none of
	readEvery  = 50 * time.Millisecond // what many do at once is read once
)

// Provider implements [membership.Provider].
type Provider struct {
	agent *agent
	log   *slog.Logger

	cluster *cluster.Cluster
	stop    context.CancelFunc
	running sync.WaitGroup
	ended   sync.Once

	missing chan struct{} // this machine is not where it should be
	back    chan struct{} // Consul answers again
	members atomic.Pointer[[]membership.Member]

	publishing sync.Mutex          // so that what is newer comes last; taken before mu
	topology   membership.Topology // guarded by publishing

	mu      sync.Mutex
	view    *view
	trouble map[string]error // of register and watch, while they have some
	unseen  time.Time        // since when Consul's answers lack this machine; zero: they do not
	unsaved bool             // the members could not be written, which was logged
}

var _ membership.Provider = (*Provider)(nil)

// New checks the configuration. It asks nobody.
func New(c Config) (*Provider, error) {
	a, err := dial(c)
	if err != nil {
		return nil, err
	}
	if c.Self.Node == "" || c.Self.Machine == "" || c.Self.Cluster == "" {
		return nil, fmt.Errorf("a member needs a node name, a machine ID and a cluster ID: %+v", c.Self)
	}
	p := &Provider{
		agent: a, log: c.Log, missing: make(chan struct{}, 1), back: make(chan struct{}, 1), trouble: map[string]error{},
	}
	p.members.Store(&[]membership.Member{c.Self})
	return p, nil
}

// Members implements [membership.Provider].
func (p *Provider) Members() []membership.Member { return *p.members.Load() }

// Err says why this machine is not registered, or the others are not heard of;
// nil if all is well.
func (p *Provider) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cmp.Or(p.trouble[registering], p.trouble[watching])
}

// StartMember implements [cluster.ClusterProvider]. It begins with the members
// that were known last, and returns at once, whether or not Consul answers.
func (p *Provider) StartMember(c *cluster.Cluster) error {
	host, port, err := c.ActorSystem.GetHostPort()
	if err != nil {
		return err
	}
	self := p.agent.config.Self
	self.Address = net.JoinHostPort(host, strconv.Itoa(port))
	p.cluster = c
	known, err := load(p.agent.config.Known)
	if err != nil {
		p.log.Warn("cannot read the saved member list", "error", err)
	}
	p.view = newView(record{Member: self, Life: c.ActorSystem.ID}, p.agent.config.TTL, known)
	ctx, stop := context.WithCancel(context.Background())
	p.stop = stop
	p.publish()
	p.running.Go(func() { p.register(ctx, self) })
	p.running.Go(func() { p.watch(ctx) })
	return nil
}

// StartClient implements [cluster.ClusterProvider]. No machine is a client.
func (p *Provider) StartClient(*cluster.Cluster) error {
	return errors.New("client mode is not supported: every node must be a member")
}

// Shutdown implements [cluster.ClusterProvider]: the registration is taken back,
// if that is graceful, so that the others know at once. Only the first call
// does something.
func (p *Provider) Shutdown(graceful bool) (err error) {
	p.ended.Do(func() {
		if p.stop == nil {
			return // it has not started
		}
		p.stop()
		p.running.Wait()
		if graceful {
			err = p.agent.deregister(context.Background())
		}
	})
	return err
}

// The parts that have trouble with Consul, each of its own.
const (
	registering = "register"
	watching    = "watch"
)

// note takes the outcome of a call: what begins and what ends is logged, once.
func (p *Provider) note(part string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.trouble[part]
	if err == nil {
		delete(p.trouble, part)
		if was != nil {
			p.log.Info("Consul is reachable again", "part", part)
		}
		if was != nil && part == registering {
			select {
			case p.back <- struct{}{}:
			default:
			}
		}
		return
	}
	p.view.lost()
	p.trouble[part] = err
	if was == nil {
		p.log.Warn("Consul request failed; keeping the current members and retrying",
			"part", part, "address", p.agent.config.Address, "error", err)
	}
}

// register keeps this machine registered.
func (p *Provider) register(ctx context.Context, self membership.Member) {
	every := p.agent.config.TTL / 5
	var backoff time.Duration
	var registered time.Time // zero: it is not
	for ctx.Err() == nil {
		var err error
		if registered.IsZero() {
			if err = p.agent.register(ctx, self, p.view.self.Life); err == nil {
				registered = time.Now()
			}
		} else if err = p.agent.refresh(ctx); errors.Is(err, errUnregistered) {
			registered = time.Time{}
			continue // it is no trouble: Consul answers
		}
		if ctx.Err() != nil {
			return
		}
		p.note(registering, err)
		wait := every
		if err != nil {
			backoff = min(max(2*backoff, backoffMin), backoffMax)
			wait = max(backoff, every)
			if registered.IsZero() {
				wait = backoff
			}
		} else {
			backoff = 0
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		case <-p.missing:
			// What Consul said may be older than the registration.
			if !registered.IsZero() && time.Since(registered) >= p.agent.config.TTL {
				registered = time.Time{}
			}
		}
	}
}

// watch follows who is registered.
func (p *Provider) watch(ctx context.Context) {
	var index uint64
	var backoff time.Duration
	for ctx.Err() == nil {
		all, err := p.read(ctx, index)
		if ctx.Err() != nil {
			return
		}
		wait := readEvery
		switch {
		case errors.Is(err, errBack):
			index = 0
		case err != nil:
			p.note(watching, err)
			index = 0
			backoff = min(max(2*backoff, backoffMin), backoffMax)
			wait = backoff
		default:
			p.note(watching, p.doubt(all))
			backoff = 0
			// By Consul's documentation: an index that goes back is begun anew, and
			// none is below 1.
			if all.next < index {
				all.next = 0
			}
			index = max(all.next, 1)
			p.see(ctx, all.records)
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}
}

// errBack ends a question that was asked of a Consul which is gone by now.
var errBack = errors.New("query canceled because Consul was unavailable")

// doubt says why an answer is not all there is: the members that are missing in
// it stay then.
func (p *Provider) doubt(all answer) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case all.partial:
		return p.agent.blind()
	case all.own:
		p.unseen = time.Time{}
		return nil
	}
	// A Consul that was wiped shows this machine soon, for it registers again.
	p.view.lost()
	if p.unseen.IsZero() {
		p.unseen = time.Now()
	}
	if p.trouble[registering] == nil && time.Since(p.unseen) >= seenWithin {
		return p.agent.hidden()
	}
	return nil
}

// read waits for news, but not past the time when who is missing is looked for.
func (p *Provider) read(ctx context.Context, index uint64) (answer, error) {
	p.mu.Lock()
	again := p.view.again()
	via := backendFor(len(p.view.members) + 1) // members excludes this node
	wait := readWait
	if len(p.view.missing) > 0 || !p.unseen.IsZero() {
		wait = p.agent.config.TTL
	}
	p.mu.Unlock()
	if !again.IsZero() {
		if wait = min(wait, time.Until(again)); wait <= 0 {
			wait, index = readEvery, 0
		}
	}
	c, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-p.back:
			cancel(errBack)
		case <-c.Done():
		}
	}()
	all, err := p.agent.read(c, via, index, wait)
	if err != nil && errors.Is(context.Cause(c), errBack) {
		return answer{}, errBack
	}
	return all, err
}

// see takes in what Consul says.
func (p *Provider) see(ctx context.Context, records []record) {
	p.mu.Lock()
	ask, warnings := p.view.update(time.Now(), records)
	itself, another := p.view.listed(records)
	if another {
		warnings = p.view.warn(warnings, "another", "another agent is registered with this node's identity; check whether the data directory was copied, because each node needs its own")
	}
	p.mu.Unlock()
	for _, w := range warnings {
		p.log.Warn(w)
	}
	if !itself {
		select {
		case p.missing <- struct{}{}:
		default:
		}
	}
	p.publish()
	for _, r := range ask {
		p.running.Go(func() { p.ask(ctx, r) })
	}
}

// ask finds out from a member itself whether it is there. Consul loses machines
// whose own Consul agent is started again.
func (p *Provider) ask(ctx context.Context, r record) {
	there := p.answers(ctx, r.Member)
	if ctx.Err() != nil {
		return
	}
	p.mu.Lock()
	p.view.answered(time.Now(), r, there)
	p.mu.Unlock()
	if !there {
		p.publish()
	}
}

func (p *Provider) answers(ctx context.Context, m membership.Member) bool {
	if p.agent.config.Client == nil {
		return false
	}
	ctx, cancel := p.agent.brief(ctx)
	defer cancel()
	d := tls.Dialer{Config: p.agent.config.Client(m)}
	conn, err := d.DialContext(ctx, "tcp", m.Address)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}

// publish tells protoactor, and whoever asks, who is there.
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
	if was := p.members.Swap(&members); !slices.EqualFunc(*was, members, membership.Member.Equal) {
		p.save(all)
	}
	p.topology.Update(p.cluster, topology)
}
