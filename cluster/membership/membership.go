// Package membership joins the agents of all nodes into one protoactor cluster. It runs
// protoactor's remote transport over mutual TLS and accepts only Troupe's envelope
// messages. It supplies its own identity lookup and takes a cluster provider.
// Protoactor's gossip, pub/sub and placement are never started.
package membership

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/cluster"
	"github.com/asynkron/protoactor-go/eventstream"
	"github.com/asynkron/protoactor-go/remote"

	"github.com/troupe-sh/troupe/cluster/pki"
)

// Config is what a Membership is made of.
type Config struct {
	Name   string // of the cluster
	Listen string // host:port of protoactor's remote on this machine
	// Advertise is the host:port where others find it; empty: Listen, as it came out.
	Advertise string
	Provider  Provider
	// Server lets other machines in; it must demand certificates.
	Server *tls.Config
	// Client is for connections to a member. It must refuse whoever answers there
	// and is not certified as Member.Node, which is whom this machine wants to
	// speak to; all else of a member is hearsay, and of one that only has connected
	// to this machine nothing else but its address is known.
	Client func(Member) *tls.Config
	// Who is the machine at the other end of a connection. It is asked for every
	// message, because connections outlive certificates, and must be quick.
	Who func(tls.ConnectionState) (pki.Identity, error)
	// Admit, if set, rejects a node by the address and the Claim that it has reported on its
	// connection. It is called for every message.
	Admit func(who pki.Identity, address, claim string) error
	// Claim distinguishes copies of this node that share an address. Earlier releases send none.
	Claim string
	// Gate is the path of the actor that takes envelopes in, the same everywhere.
	Gate string
	// Leader is the node that leads; empty if not known.
	Leader func() string
	// Lost is called, if there is one, when the connection to a node breaks or
	// the node leaves. It must not block.
	Lost func(node string)
	Log  *slog.Logger
}

// Membership is this machine's part in a cluster.
type Membership struct {
	config  Config
	system  *actor.ActorSystem
	cluster *cluster.Cluster
	own     *actor.PID // this machine's gate
	events  *eventstream.Subscription
	wake    chan struct{}
	done    chan struct{}   // closed by Leave
	ended   chan struct{}   // by tell
	up      map[string]bool // the state of connections that was logged last; tell's
	leave   sync.Once
	roster  atomic.Pointer[Roster]
	leaving atomic.Bool // who asks whether this machine is there is refused

	mu       sync.Mutex
	watchers map[int]func([]Member)
	next     int

	noted   sync.Mutex // never held while anything is called
	links   []linked   // what became of connections
	callers map[string]caller
	spoken  map[string]*spoken // connections to others, by address
}

// caller is a node that is connected to this machine, and where it says that it
// is itself found: it may not be known to the provider, or be known elsewhere.
type caller struct {
	address string
	stream  *screened
}

// linked is a connection to a member that was made, or that broke or could not
// be made.
type linked struct {
	address string
	up      bool
}

// Start joins. From then on system's address is the advertised one, so nothing
// whose PID travels may have been spawned before. Errors are of the address and
// of the configuration; a directory that does not answer is none.
func Start(system *actor.ActorSystem, c Config) (m *Membership, err error) {
	host, port, err := split(c.Listen)
	if err != nil {
		return nil, err
	}
	m = &Membership{
		config: c, system: system, wake: make(chan struct{}, 1), done: make(chan struct{}), ended: make(chan struct{}),
		watchers: map[int]func([]Member){}, up: map[string]bool{}, callers: map[string]caller{}, spoken: map[string]*spoken{},
	}
	wire := remote.Configure(host, port, m.transport()...)
	wire.MaxRetryCount = 1 // it sleeps after each
	m.cluster = cluster.New(system, cluster.Configure(c.Name, c.Provider, lookup{m}, wire))
	m.cluster.Remote = remote.NewRemote(system, wire)
	if err := listen(m.cluster.Remote); err != nil {
		return nil, fmt.Errorf("listen for other nodes on %s: %w: free that port, or choose another", c.Listen, err)
	}
	m.own = system.NewLocalPID(c.Gate)
	m.cluster.IdentityLookup = m.cluster.Config.IdentityLookup
	m.events = system.EventStream.Subscribe(m.event)
	if err := c.Provider.StartMember(m.cluster); err != nil {
		system.EventStream.Unsubscribe(m.events)
		stopRemote(m.cluster.Remote, m.config.Log)
		return nil, err
	}
	go m.tell()
	return m, nil
}

// server is the TLS of whoever connects to this machine, until it leaves: the
// others ask it then whether it really does.
func (m *Membership) server() *tls.Config {
	c := m.config.Server.Clone()
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		if m.leaving.Load() {
			return nil, errors.New("this node is shutting down")
		}
		return nil, nil
	}
	return c
}

// listen starts the library's server, which panics where it cannot.
func listen(r *remote.Remote) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%v", p)
		}
	}()
	r.Start()
	return nil
}

func split(address string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(address)
	if err == nil {
		port, err = strconv.Atoi(text)
	}
	if err != nil {
		return "", 0, fmt.Errorf("invalid node-to-node address %q: %w", address, err)
	}
	return host, port, nil
}

// Members are all that are known, this machine among them, sorted by node.
func (m *Membership) Members() []Member { return m.config.Provider.Members() }

// Watch calls f with the members as they are and whenever they change, one call
// at a time, until stop is called. f must not call Watch or stop.
func (m *Membership) Watch(f func([]Member)) (stop func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	id := m.next
	m.next++
	m.watchers[id] = f
	f(m.Members())
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.watchers, id)
	}
}

// Servers are the nodes of members with the server role, sorted, without those
// that are connected and have proved to be none.
func (m *Membership) Servers() (nodes []string) {
	for _, member := range m.Roster().Servers() {
		if who, ok := m.connected(m.address(member.Node)); !ok || who.Server {
			nodes = append(nodes, member.Node)
		}
	}
	return nodes
}

// Find is where an identity is, by protoactor's cluster: the gate of that
// machine. Nil if that is not known.
func (m *Membership) Find(identity, kind string) *actor.PID { return m.cluster.Get(identity, kind) }

// Gate is where a node takes envelopes in; nil if no such member is known.
func (m *Membership) Gate(node string) *actor.PID { return m.Find(node, Machine) }

// event runs on whoever publishes, under locks of the library: it only notes
// what has happened.
func (m *Membership) event(event any) {
	switch e := event.(type) {
	case Changed:
	case *remote.EndpointConnectedEvent:
		m.note(linked{e.Address, true})
	case *remote.EndpointTerminatedEvent:
		m.note(linked{e.Address, false})
	default:
		return
	}
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

func (m *Membership) note(l linked) {
	m.noted.Lock()
	defer m.noted.Unlock()
	m.links = append(m.links, l)
}

// tell brings what has happened to watchers until the machine leaves.
func (m *Membership) tell() {
	defer close(m.ended)
	last := newRoster(nil)
	for {
		select {
		case <-m.done:
			return
		case <-m.wake:
			last = m.news(last)
		}
	}
}

// news tells what is new since last, and returns what is so now.
func (m *Membership) news(last *Roster) *Roster {
	m.noted.Lock()
	links := m.links
	m.links = nil
	m.noted.Unlock()
	now := m.Roster()
	broken := m.connections(links, now)
	if m.config.Lost != nil {
		for _, node := range lost(last, now, broken) {
			m.config.Lost(node)
		}
	}
	if now == last { // a new leader gets here once for each node that connects
		return now
	}
	for address := range m.up {
		if _, is := now.foundAt(address); !is {
			delete(m.up, address)
		}
	}
	if slices.EqualFunc(last.all, now.all, Member.Equal) {
		return now
	}
	m.report(last, now)
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range m.next {
		if f := m.watchers[id]; f != nil {
			f(now.all)
		}
	}
	return now
}

// report logs who has come and gone.
func (m *Membership) report(last, now *Roster) {
	for _, member := range now.all {
		if was, _ := last.Named(member.Node); !was.Equal(member) && !slices.ContainsFunc(last.all, member.Equal) {
			m.config.Log.Info("node added to the member list", "peer", member.Node, "address", member.Address)
		}
	}
	for _, node := range lost(last, now, nil) {
		m.config.Log.Info("node removed from the member list", "peer", node)
	}
}

// called notes where a node that has connected says that it is found.
func (m *Membership) called(node, address string, s *screened) {
	m.noted.Lock()
	defer m.noted.Unlock()
	m.callers[node] = caller{address, s}
}

// hungUp forgets what s has said.
func (m *Membership) hungUp(s *screened) {
	m.noted.Lock()
	defer m.noted.Unlock()
	maps.DeleteFunc(m.callers, func(_ string, c caller) bool { return c.stream == s })
}

// at is the member that is found at an address, or that says so of itself.
func (m *Membership) at(address string) (Member, bool) {
	if member, ok := m.Roster().foundAt(address); ok {
		return member, true
	}
	m.noted.Lock()
	defer m.noted.Unlock()
	for node, c := range m.callers {
		if c.address == address {
			return Member{Node: node, Address: address}, true
		}
	}
	return Member{}, false
}

// Caller returns the address for actor messages that a node has reported on its open
// connection to this one; "" if it has none.
func (m *Membership) Caller(node string) string {
	m.noted.Lock()
	defer m.noted.Unlock()
	return m.callers[node].address
}

// address is where a node is found: where it says itself, while it is connected.
// Its certificate has proved who says that.
func (m *Membership) address(node string) string {
	m.noted.Lock()
	c, ok := m.callers[node]
	m.noted.Unlock()
	if ok {
		return c.address
	}
	member, _ := m.Roster().Named(node)
	return member.Address
}

// connections logs what has become of connections, each change once, and
// returns the addresses of those that broke.
func (m *Membership) connections(links []linked, members *Roster) (broken []string) {
	for _, l := range links {
		if !l.up {
			broken = append(broken, l.address)
		}
		member, is := members.foundAt(l.address)
		if was, known := m.up[l.address]; !is || known && was == l.up {
			continue // an end that everybody expects, or known
		}
		m.up[l.address] = l.up
		if l.up {
			m.config.Log.Info("connected to a node", "peer", member.Node, "address", l.address)
		} else {
			m.config.Log.Warn("a node is unreachable; retrying with the next message for it", "peer", member.Node, "address", l.address)
		}
	}
	return broken
}

// lost are the nodes that are no longer members, and those whose connections broke.
func lost(last, now *Roster, broken []string) (nodes []string) {
	if now != last {
		for _, member := range last.all {
			if _, is := now.Named(member.Node); !is {
				nodes = append(nodes, member.Node)
			}
		}
	}
	for _, address := range broken {
		for _, roster := range []*Roster{last, now} {
			if member, is := roster.foundAt(address); is {
				nodes = append(nodes, member.Node)
			}
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// Leave takes this machine out of the cluster and closes its connections. Only
// the first call does something.
func (m *Membership) Leave() (err error) {
	m.leave.Do(func() {
		close(m.done)
		<-m.ended
		m.system.EventStream.Unsubscribe(m.events)
		m.leaving.Store(true)
		err = m.config.Provider.Shutdown(true)
		stopRemote(m.cluster.Remote, m.config.Log)
	})
	return err
}
